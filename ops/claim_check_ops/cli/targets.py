"""The options that name a command's target, declared once for each kind of component.

A command takes one parameter, such as ``target: ConsumerTarget``, and is decorated with `with_option_groups`.
"""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, wraps
from typing import Annotated, Any

import typer

from claim_check_ops.discovery.catalog import Target, one_name


@dataclass(frozen=True, slots=True)
class OptionGroup:
    """Marks a parameter whose value ``build`` makes from several options, which are ``build``'s own parameters."""

    build: Callable[..., object]


def with_option_groups(command: Callable[..., None]) -> Callable[..., None]:
    """Show Typer the options of each `OptionGroup` in place of its parameter. Typer has no such feature."""
    groups: dict[str, OptionGroup] = {}
    parameters: list[inspect.Parameter] = []
    for parameter in _parameters(command):
        match getattr(parameter.annotation, "__metadata__", ()):
            case [OptionGroup() as group]:
                groups[parameter.name] = group
                parameters += [one.replace(kind=one.KEYWORD_ONLY) for one in _parameters(group.build)]
            case _:
                parameters.append(parameter)

    @wraps(command)
    def run(**options: Any) -> None:
        built = {
            name: group.build(**{one.name: options.pop(one.name) for one in _parameters(group.build)})
            for name, group in groups.items()
        }
        command(**options, **built)

    vars(run)["__signature__"] = inspect.Signature(parameters)
    run.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return run


@cache
def _parameters(function: Callable[..., object]) -> list[inspect.Parameter]:
    return list(inspect.signature(function, eval_str=True).parameters.values())


_Consumer = Annotated[str | None, typer.Option(help="Consumer to use if you have several, such as Shop/orders.")]
_Function = Annotated[str | None, typer.Option(help="Select the consumer by its Lambda function.")]


def _consumer(consumer: _Consumer = None, function: _Function = None) -> Target:
    return Target(name=consumer, function=function)


def _consumer_or_ingest(
    consumer: _Consumer = None,
    ingest: Annotated[
        str | None, typer.Option(help="Use this ingest instead of a consumer, for example Shop/files.")
    ] = None,
    function: _Function = None,
) -> Target:
    return Target(name=one_name(consumer=consumer, ingest=ingest), function=function, is_ingest=ingest is not None)


def _ingest(
    ingest: Annotated[str | None, typer.Option(help="Ingest to use if you have several.")] = None,
    function: Annotated[str | None, typer.Option(help="Select the ingest by one of its Lambda functions.")] = None,
) -> Target:
    return Target(name=ingest, function=function)


def _outbox(
    outbox: Annotated[str | None, typer.Option(help="Name of the outbox, if you have more than one.")] = None,
    function: Annotated[
        str | None, typer.Option(help="Lambda function that relays the messages of the outbox.")
    ] = None,
) -> Target:
    return Target(name=outbox, function=function)


def _webhooks(
    consumer: Annotated[
        str | None, typer.Option(help="Webhook consumer to use if you have several, such as Shop/hooks.")
    ] = None,
    table: Annotated[str | None, typer.Option(help="Select the consumer by its endpoint table.")] = None,
    function: _Function = None,
) -> Target:
    return Target(name=one_name(consumer=consumer, table=table), function=function)


def _database(
    component: Annotated[
        str | None, typer.Option(help="Use the database of this consumer or outbox, such as Shop/orders.")
    ] = None,
    function: Annotated[str | None, typer.Option(help="Use the database of this Lambda function.")] = None,
) -> Target:
    return Target(name=component, function=function)


ConsumerTarget = Annotated[Target, OptionGroup(_consumer)]
ConsumerOrIngestTarget = Annotated[Target, OptionGroup(_consumer_or_ingest)]
IngestTarget = Annotated[Target, OptionGroup(_ingest)]
OutboxTarget = Annotated[Target, OptionGroup(_outbox)]
WebhooksTarget = Annotated[Target, OptionGroup(_webhooks)]
DatabaseTarget = Annotated[Target, OptionGroup(_database)]
