"""Asks ECS not to stop this task during a long job.

Use it in a task that handles one message at a time. ECS protects the whole task, so overlapping jobs could hold up a
deployment indefinitely.

Don't raise `PROTECTED_MINUTES` for longer jobs. ``cdk deploy`` waits for protected tasks, and CloudFormation gives up
and rolls back after about three hours.

Protection covers only deployments and scaling in. Spot interruptions and Fargate's task retirement can still stop the
task.

ECS can reject the request, for example when more tasks are protected than the service's desired count. The job then
continues unprotected, and logs "task protection was not changed".
"""

import json
import logging
import os
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.client import HTTPException

DELAY_SECONDS = 90
"""Each job starts unprotected, or a deployment could never stop a task that always has another job."""

PROTECTED_MINUTES = 150
"""CloudFormation rolls a deployment back if it has to wait for three hours."""

_protecting = threading.Lock()


@contextmanager
def protected() -> Iterator[None]:
    """Protect the task from `DELAY_SECONDS` into the block until its end. Outside ECS, this does nothing."""
    ended = threading.Event()
    if agent := os.environ.get("ECS_AGENT_URI"):
        threading.Thread(target=_protect, args=[agent, ended], name="protection", daemon=True).start()
    try:
        yield
    finally:
        ended.set()


def _protect(agent: str, ended: threading.Event) -> None:
    if ended.wait(DELAY_SECONDS):
        return
    with _protecting:  # otherwise, the previous job's slow release could cancel this job's protection
        _set_state(agent, {"ProtectionEnabled": True, "ExpiresInMinutes": PROTECTED_MINUTES})
        ended.wait()
        _set_state(agent, {"ProtectionEnabled": False})


def _set_state(agent: str, state: dict[str, int]) -> None:
    request = urllib.request.Request(  # noqa: S310 - ECS sets the address
        f"{agent}/task-protection/v1/state",
        data=json.dumps(state).encode(),
        headers={"Content-Type": "application/json"},
        method="PUT",
    )
    opener = urllib.request.OpenerDirector()  # unlike urlopen, it uses no proxy, and returns an error's response
    opener.add_handler(urllib.request.HTTPHandler())
    try:
        with opener.open(request, timeout=10) as response:
            body = response.read().decode()
        is_changed = response.status == HTTPStatus.OK and "protection" in json.loads(body)
        problem = None if is_changed else f"HTTP {response.status} {body}"
    except (OSError, HTTPException, ValueError) as error:
        problem = str(error)
    if problem is not None:
        logging.getLogger(__name__).warning("task protection was not changed: %s", problem)
