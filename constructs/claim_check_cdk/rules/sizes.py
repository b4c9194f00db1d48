"""Checks the memory and temporary storage of functions and workers against what payloads need and accounts allow."""

from collections.abc import Iterator

from claim_check.settings import memory_for_payloads
from claim_check.spec.limits import GIB, LAMBDA_NEW_ACCOUNT_MEMORY_MIB, MIB
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.consumers.consumer_function import OwnFunctionSize
from claim_check_cdk.consumers.worker_storage import IMAGE_GIB, MAX_STORAGE_GIB, WorkerStorage
from claim_check_cdk.functions.function_records import FunctionMemory
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule


@rule(FunctionMemory)
def check_memory_in_new_account(_: Templates, size: FunctionMemory) -> Iterator[ConstructFinding]:
    if size.memory_mib > LAMBDA_NEW_ACCOUNT_MEMORY_MIB:
        yield ConstructFinding(
            "new-account-memory",
            size.function,
            f"This function has {size.memory_mib} MiB of memory, and new AWS accounts are limited to "
            f"{LAMBDA_NEW_ACCOUNT_MEMORY_MIB} MiB or less. If its deployment fails, {size.how_to_lower}, "
            "or ask AWS Support to raise the limit.",
        )


@rule(OwnFunctionSize)
def note_unused_size(_: Templates, own: OwnFunctionSize) -> Iterator[ConstructFinding]:
    """Add a note if a function has more memory or storage than the pipeline assumes by default."""
    props = own.consumer.props
    assumed = own.assumed
    arguments = []
    if props.get("memory_size_mib") is None and own.memory_mib > assumed.memory_mib:
        arguments.append(f"memory_size_mib={own.memory_mib:.15g}")
    if props.get("ephemeral_storage") is None and own.temp_mib > assumed.temp_mib:
        arguments.append(f"ephemeral_storage=Size.mebibytes({own.temp_mib:.15g})")
    if arguments:
        yield ConstructFinding(
            "unused-memory",
            own.consumer.scope,
            f"Payloads can use only {memory_for_payloads(assumed.memory_mib) // MIB} MiB of memory and "
            f"{assumed.temp_mib} MiB of temporary storage, although '{own.function.node.path}' is larger. To let them "
            f"use the rest, pass {' and '.join(arguments)} to the pipeline too.",
        )


@rule(WorkerStorage)
def check_worker_storage(_: Templates, storage: WorkerStorage) -> Iterator[ConstructFinding]:
    temp_bytes = storage.temp_mib * MIB
    if storage.file_bytes <= temp_bytes:
        return
    fix = f"set the task definition's ephemeral_storage_gib to {IMAGE_GIB} GiB more than max_payload"
    if storage.is_given:
        fix = "raise the pipeline's ephemeral_storage to max_payload"
    yield ConstructFinding(
        "worker-storage",
        storage.pipeline,
        f"The worker has {temp_bytes / GIB:.15g} GiB for temporary files. A larger payload is dead-lettered unless "
        f"the handler reads it in one pass, outside a SQL transaction. Fix: {fix}, within Fargate's "
        f"{MAX_STORAGE_GIB} GiB. You can also lower max_payload, which rejects all larger payloads, including queued "
        "ones.",
    )
