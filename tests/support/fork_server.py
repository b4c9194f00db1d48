"""Preloads modules in the fork server of `tests.support.chaos.start_process`, so that its children start quickly."""

import functools
import gc
import importlib

from botocore.loaders import JSONFileLoader, create_loader

_MODULES = (
    "claim_check.dynamodb.inbox",
    "claim_check.outbox.table",
    "claim_check.sql.connecting",
    "claim_check.aws.powertools",
    "claim_check.consume.consumer",
    "claim_check.worker.loop",
    "claim_check_ops.cli",
    "pytest",  # each process imports the main module of the tests again
)

for module in _MODULES:
    importlib.import_module(module)

JSONFileLoader.load_file = staticmethod(functools.cache(JSONFileLoader().load_file))
_loader = create_loader()
_loader.load_data("endpoints")
for service in ("dynamodb", "s3", "sqs"):
    for part in ("service-2", "endpoint-rule-set-1"):
        _loader.load_service_model(service, part)

gc.freeze()  # a collection in a fork would copy all of this
