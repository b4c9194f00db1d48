"""The script that runs a temporary PostgreSQL server until standard input closes, and then deletes its files.

The pipe closes even if the parent is killed, so the server never outlives it.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path


def main(programs: str, folder: str, user: str, address: str, port: str) -> None:
    """Print a line once the server is ready. An empty ``user`` is the current one, and an empty ``address`` no TCP."""
    data = Path(folder, "data")
    log = data / "log"

    def run(program: str, *arguments: str | Path) -> None:
        command = [Path(programs, program), "--pgdata", data, *arguments]
        subprocess.run(command, user=user or None, cwd=folder, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)  # noqa: S603 - PostgreSQL's programs

    run("initdb", "--auth=trust", "--encoding=utf8", "--username=postgres", "--no-sync")
    with (data / "postgresql.conf").open("a") as settings:
        settings.write(f"listen_addresses = '{address}'\nport = {port}\nunix_socket_directories = '{folder}'\n")
        settings.write("timezone = 'UTC'\n")  # as on RDS, and in the emulator's functions
    try:
        run("pg_ctl", "start", "--wait", "--log", log)
    except subprocess.CalledProcessError:
        sys.exit(log.read_text(errors="replace"))
    try:
        os.write(sys.stdout.fileno(), b"started\n")
        sys.stdin.read()
    finally:
        run("pg_ctl", "stop", "--wait", "--mode=immediate")
        shutil.rmtree(folder)


if __name__ == "__main__":
    main(*sys.argv[1:])
