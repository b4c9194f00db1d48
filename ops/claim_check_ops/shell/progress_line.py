"""Draws the CLI's spinners and progress bars, without hiding any other output.

Rich's `Live` erases botocore's prompt for a new MFA code, and can take finished lines with it when it moves the cursor
up. This display never leaves the cursor's line. To spare a prompt, it starts only once the work advances, and isn't
drawn while the terminal is reading a secret.
"""

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, Self

from rich.console import Console, RenderableType
from rich.segment import Segments

_FRAME_SECONDS: Final = 0.1
_QUIET_SECONDS: Final = 0.5
"""The delay before the first frame, and after other output, which may still be on its way through a pipe."""

_ERASE_LINE: Final = "\r\x1b[2K"
_open_lines: Final[list[ProgressLine]] = []


def can_animate(console: Console) -> bool:
    return console.is_terminal and console.is_interactive and not console.legacy_windows


@contextmanager
def progress_hidden() -> Iterator[None]:
    """Take any progress off the screen, so that the block can print."""
    with ExitStack() as stack:
        for line in _open_lines.copy():  # another thread may close one
            stack.enter_context(line.hidden())
        yield


class ProgressLine:
    """Keeps redrawing the first line of ``content``, from `start` until the end of its ``with`` block."""

    def __init__(self, console: Console, content: RenderableType) -> None:
        self._console = console
        self._content = content
        self._lock = threading.RLock()
        self._closed = threading.Event()
        self._animation = threading.Thread(target=self._animate, name="progress", daemon=True)
        self._can_start = can_animate(console)
        self._is_drawn = False
        self._quiet_until = float("-inf")

    def __enter__(self) -> Self:
        _open_lines.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._can_start = False
        self._closed.set()
        if self._animation.is_alive():
            self._animation.join()
        _open_lines.remove(self)

    def start(self) -> None:
        """Start drawing. Call this whenever the work advances, from any thread."""
        with self._lock:
            if self._can_start:
                self._can_start = False
                self._animation.start()

    @contextmanager
    def hidden(self) -> Iterator[None]:
        """Erase the line, and don't draw it again until shortly after the block."""
        with self._lock:
            self._replace_line("")
            yield
            self._quiet_until = time.monotonic() + _QUIET_SECONDS

    def _animate(self) -> None:
        self._closed.wait(_QUIET_SECONDS)
        self._draw()
        while not self._closed.wait(_FRAME_SECONDS):
            self._draw()
        with self._lock:
            self._replace_line("")

    def _draw(self) -> None:
        options = self._console.options.update(width=self._console.width - 4, height=1)  # an echoed ^C must fit too
        (segments,) = self._console.render_lines(self._content, options, pad=False)
        with self._console.capture() as frame:
            self._console.print(Segments(segments), end="")
        with self._lock:
            if time.monotonic() >= self._quiet_until:
                self._replace_line(f"{frame.get()} ")

    def _replace_line(self, text: str) -> None:
        if (text or self._is_drawn) and not _is_reading_secret(self._console):
            with suppress(OSError):  # the command must still clean up after its terminal has closed
                self._console.file.write(_ERASE_LINE + text)
                self._console.file.flush()
        self._is_drawn = bool(text)


def _is_reading_secret(console: Console) -> bool:
    """Return whether the terminal's echo is off. botocore asks for a new MFA code whenever its credentials expire."""
    if sys.platform != "win32" and console.file.isatty():
        import termios  # noqa: PLC0415 - Windows lacks it

        with suppress(termios.error, OSError):
            _, _, _, local_modes, *_ = termios.tcgetattr(console.file)
            return not local_modes & termios.ECHO
    return False
