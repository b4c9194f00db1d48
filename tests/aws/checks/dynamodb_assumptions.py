"""What the code assumes about DynamoDB's requests and errors."""

import uuid
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import ClientError

from claim_check.aws.session import shared
from claim_check.dynamodb.client import transact
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import CommitFailed
from tests.aws.deployed_app import unique
from tests.aws.runner import Mismatch, Undecided, expect, needs_aws

_WRITERS = 8
_ROUNDS = 10


@needs_aws
def dynamodb_gives_transaction_conflict_as_the_reason_for_a_conflict(app):
    """Call DynamoDB without the library, so that nothing makes the writers take turns."""
    items = [{"Update": _increment_request(app, {"pk": {"S": unique()}})} for _ in range(5)]

    def reasons_for_failure(_):
        try:
            shared().dynamodb.transact_write_items(TransactItems=items)
        except ClientError as error:
            reasons = error.response.get("CancellationReasons") or [error.response["Error"]]
            return {reason["Code"] for reason in reasons} - {"None"}
        return set()

    with ThreadPoolExecutor(_WRITERS) as pool:
        for _ in range(_ROUNDS):
            if codes := set().union(*pool.map(reasons_for_failure, range(_WRITERS))):
                expect("reasons", codes, {"TransactionConflict"})
                return
    raise Undecided(f"None of {_WRITERS * _ROUNDS} concurrent transactions conflicted.")


@needs_aws
def dynamodb_words_a_key_mismatch_in_a_transaction_as_expected(app):
    for key in ({"other": "name"}, {"pk": 1}):
        update = TableWrite(action="Update", table=app.outputs["Results"], key=key, update="ADD n :n", values={":n": 1})
        put = TableWrite(action="Put", table=app.outputs["Results"], key=key, item=key)
        for write in (update, put):
            try:
                transact(shared().dynamodb, [write], token=str(uuid.uuid4()))
            except CommitFailed as error:
                if "doesn't match the table's primary key" not in str(error):
                    raise Mismatch(
                        f"{write.action} with the key {key} wasn't recognized: {error.__context__}"
                    ) from error
            else:
                raise Mismatch(f"{write.action} with the key {key} was accepted")


def _increment_request(app, key):
    values = {":n": {"N": "1"}}
    return {
        "TableName": app.outputs["Results"],
        "Key": key,
        "UpdateExpression": "ADD n :n",
        "ExpressionAttributeValues": values,
    }
