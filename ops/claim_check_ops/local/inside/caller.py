"""The script that MiniStack starts and stops in place of a function. It asks the `template` for the function."""

import json
import os
import socket
import sys


def main(emulator_folder: str, script: str) -> None:
    """Hand this process's streams, folder, and environment to the template, and wait until the function exits."""
    message = json.dumps([script, os.getcwd(), dict(os.environ)]).encode()  # noqa: PTH109 - pathlib is slow to import
    streams = [0, 1, 2, int(os.environ["_MINISTACK_RESPONSE_FD"])]
    os.chdir(emulator_folder)
    with socket.socket(socket.AF_UNIX) as template:
        template.connect("functions")
        socket.send_fds(template, [b"."], streams)
        template.sendall(message + b"\n")  # it may arrive in parts, which have only 8 KiB on macOS
        for descriptor in streams:
            os.close(descriptor)
        template.recv(1)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])
