"""A real terminal of 80 by 24, in a tmux server of its own."""

import os
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

from tests.support.waiting import wait_until

CLI = f"{shlex.quote(sys.executable)} -m claim_check_ops"
_ENDED = re.compile(r"\[exit (\d+)\]")


class Screen:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._is_open = False

    def run(self, command: str) -> None:
        script = f'trap : INT; set -o pipefail; {command}; echo "[exit $?]"; read'
        self._tmux("new-session", "-d", "-x", "80", "-y", "24", "bash", "-c", script)
        self._is_open = True

    def close(self) -> None:
        if self._is_open:
            self._tmux("kill-server")

    def press(self, *keys: str) -> None:
        self._tmux("send-keys", *keys)

    def text(self) -> str:
        """Return the screen and its scrollback, with the lines that the terminal has wrapped joined again."""
        return self._tmux("capture-pane", "-p", "-J", "-S", "-").rstrip()

    def wait_for(self, text: str) -> None:
        try:
            wait_until(lambda: text in self.text(), what=repr(text), timeout=60, interval=0.05)
        except TimeoutError as error:
            error.add_note(self.text())
            raise

    def assert_stays(self, text: str) -> None:
        """Wait for some text, and check that it's still there after a spinner has had time to erase it."""
        self.wait_for(text)
        time.sleep(1)
        assert text in self.text()

    def result(self) -> tuple[int, list[str]]:
        """Wait until the command ends, and return its exit code and the lines that it has left."""
        self.wait_for("[exit ")
        output, code, _ = _ENDED.split(self.text())
        return int(code), [line.rstrip() for line in output.splitlines()]

    def _tmux(self, *arguments: str) -> str:
        command = ["tmux", "-S", "socket", "-f", os.devnull, "-u", *arguments]
        return subprocess.check_output(command, cwd=self._folder, encoding="utf-8")
