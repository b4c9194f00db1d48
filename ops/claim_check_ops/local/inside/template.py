"""The script of the template process, which forks a supervisor and its function for each `caller`.

Its argument is the descriptor of the socket that callers connect to.
"""

import functools
import gc
import json
import os
import runpy
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path


def main(server: socket.socket) -> None:
    select.select([server], [], [])  # there may never be a function
    _warm_up()
    caller, streams = _fork_for_each_caller(server)
    with caller.makefile("rb") as message:
        script, folder, variables = json.loads(message.readline())
    _fork_and_supervise(caller)
    _become_function(streams, folder, variables)
    runpy.run_path(script, run_name="__main__")


def _warm_up() -> None:
    """Import boto3, and parse the descriptions of the services that most functions use."""
    import boto3  # noqa: PLC0415 - only once there is a function
    from botocore import loaders, session  # noqa: PLC0415 - as above

    session.create_loader = functools.cache(loaders.create_loader)
    # The library has a loader of its own, which gets the same parsed files.
    load_file = functools.cache(loaders.JSONFileLoader().load_file)
    loaders.JSONFileLoader.load_file = staticmethod(load_file)  # type: ignore[method-assign]  # botocore has no hook
    for service in ("dynamodb", "s3", "sqs"):  # not with boto3's own session: functions would get its credentials
        boto3.Session(region_name="us-east-1").client(service)
    gc.freeze()  # a collection in a function would copy all memory that it shares with this process


def _fork_for_each_caller(server: socket.socket) -> tuple[socket.socket, list[int]]:
    """Accept callers forever. Only a child returns, with its caller and the caller's four streams."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        caller, _ = server.accept()
        _, streams, *_ = socket.recv_fds(caller, 1, 4)
        if os.fork() == 0:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            server.close()
            return caller, streams
        for descriptor in (caller.detach(), *streams):
            os.close(descriptor)


def _fork_and_supervise(caller: socket.socket) -> None:
    """Fork the function's process, which alone returns.

    When the caller or the function exits, the supervisor kills the function and its subprocesses, as Lambda would. A
    thread in the function couldn't do that while native code holds the global interpreter lock.
    """
    os.setpgid(0, 0)
    if function := os.fork():
        threading.Thread(target=_end_group_after, args=(os.waitpid, function, 0)).start()
        _end_group_after(caller.recv, 1)
    caller.close()


def _end_group_after(wait: Callable[..., object], *arguments: int) -> None:
    try:
        wait(*arguments)
    finally:
        os.killpg(os.getpid(), signal.SIGKILL)


def _become_function(streams: list[int], folder: str, variables: dict[str, str]) -> None:
    """Take over the streams, the working folder, and the environment that MiniStack gave the caller."""
    *standard_streams, responses = streams
    variables["_MINISTACK_RESPONSE_FD"] = str(responses)
    for number, stream in enumerate(standard_streams):
        os.dup2(stream, number)
        os.close(stream)
    if "AWS_CA_BUNDLE" in variables:  # MiniStack adds all public certificates, which each connection would read
        variables["AWS_CA_BUNDLE"] = str(Path("tmp/ministack-tls/server.crt").absolute())
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(variables)
    time.tzset()


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))
