"""The handler of the disposable stack."""

from claim_check import Message, Transaction


def handle(message: Message, _: Transaction) -> None:
    message.read()
