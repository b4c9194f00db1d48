"""What the emulator's DynamoDB lacks: a TTL on the test's clock, and streams that the test delivers."""

from collections import defaultdict
from itertools import count

from claim_check_ops.shell.aws import listed

_READS = {"BatchGetItem", "GetItem", "Query", "Scan"}
_ITEM_WRITES = {"DeleteItem", "PutItem", "UpdateItem"}
_SCHEMA = ("AttributeDefinitions", "BillingMode", "GlobalSecondaryIndexes", "KeySchema")


class Tables:
    """Follows all calls to DynamoDB.

    Attributes:
        ttl_delay: Seconds that an expired item stays. On AWS, it can be anything up to a few days.
        streams: The undelivered records of each table. Only puts are recorded.
    """

    def __init__(self, client, clock):
        self.ttl_delay = 0
        self.streams = defaultdict(list)
        self.properties = {}
        self._client = client
        self._clock = clock
        self._responses = defaultdict(dict)
        self._sequence = count(1)

    def deploy(self, stack):
        """Create the tables of a stack that don't exist yet."""
        for logical_id, properties in stack.of_type("AWS::DynamoDB::Table").items():
            name = stack.name(logical_id)
            if name not in self.properties:
                self.create(name, properties)
            self.properties[name] = properties

    def create(self, name, properties):
        """Create a table with only the keys and indexes in ``properties``."""
        self.properties[name] = {field: properties[field] for field in _SCHEMA if field in properties}
        self._client.create_table(TableName=name, **self.properties[name])

    def items(self, table):
        return listed(self._client, "scan", "Items", TableName=table)

    def expire(self):
        for table, properties in self.properties.items():
            if "TimeToLiveSpecification" not in properties:
                continue
            attribute = properties["TimeToLiveSpecification"]["AttributeName"]
            for item in self.items(table):
                if attribute in item and float(item[attribute]["N"]) + self.ttl_delay <= self._clock.now():
                    self._client.delete_item(TableName=table, Key=self._key(table, item))

    def call(self, operation, request, send):
        """Make a call. Schedules repeat the same reads for weeks, so a response is reused until its table changes."""
        table = request.get("TableName")  # None for a batch or a transaction, which may involve any table
        if operation in _READS:
            read, responses = f"{operation} {request}", self._responses[table]
            if read not in responses:
                responses[read] = send()
            return responses[read]
        for changed in (None, table) if operation in _ITEM_WRITES else list(self._responses):
            self._responses.pop(changed, None)
        response = send()
        self._add_to_streams(operation, request)
        return response

    def _add_to_streams(self, operation, request):
        puts = [write["Put"] for write in request.get("TransactItems", ()) if "Put" in write]
        for put in [request] if operation == "PutItem" else puts:
            table = put["TableName"]
            if "StreamSpecification" in self.properties.get(table, {}):
                change = {
                    "Keys": self._key(table, put["Item"]),
                    "SequenceNumber": str(next(self._sequence)),
                    "ApproximateCreationDateTime": self._clock.now(),
                }
                self.streams[table].append({"eventSource": "aws:dynamodb", "eventName": "INSERT", "dynamodb": change})

    def _key(self, table, item):
        return {key["AttributeName"]: item[key["AttributeName"]] for key in self.properties[table]["KeySchema"]}
