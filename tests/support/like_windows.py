"""Runs a module without the Python features that Windows lacks: ``python like_windows.py MODULE ARGUMENTS``.

This is an imitation. It has the file system, the sockets and the processes of the machine that it runs on.
"""

import asyncio  # noqa: F401 - like subprocess below
import io
import mimetypes
import os
import runpy
import signal
import subprocess  # noqa: F401 - takes what it needs of this system before that is removed
import sys
import threading

CTRL_BREAK = signal.SIGQUIT
"""The signal that the process knows as ``SIGBREAK``."""

_MODULES = ("fcntl", "grp", "pty", "pwd", "resource", "syslog", "termios", "tty")
_SIGNALS = frozenset({"SIGABRT", "SIGFPE", "SIGILL", "SIGINT", "SIGSEGV", "SIGTERM", "SIG_DFL", "SIG_IGN"})
_OF_SIGNAL = ("alarm", "pause", "pthread_kill", "pthread_sigmask", "setitimer", "siginterrupt", "sigwait")
_OF_OS = (
    *("fork", "forkpty", "register_at_fork", "killpg", "setsid", "getpgid", "getpgrp", "wait"),
    *("getuid", "geteuid", "getgid", "getegid", "nice", "chown", "fchmod", "mkfifo", "pread", "pwrite", "fdatasync"),
    *("uname", "sysconf", "getloadavg", "sched_getaffinity", "O_NOFOLLOW", "O_NONBLOCK", "O_CLOEXEC", "O_DIRECTORY"),
)


def _refuse_link(*_, **__):
    raise OSError(1314, "A required privilege is not held by the client")


def imitate_windows() -> None:
    """Patch this process permanently."""
    # Ctrl-C and Ctrl-Break reach another thread, so they do not end a wait of the main thread.
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, CTRL_BREAK})

    for name in _MODULES:
        sys.modules[name] = None
    for name in dir(signal):
        if name in _OF_SIGNAL or (name.startswith("SIG") and name not in _SIGNALS):
            delattr(signal, name)
    signal.SIGBREAK = CTRL_BREAK
    for name in set(_OF_OS).intersection(dir(os)):
        delattr(os, name)
    os.symlink = _refuse_link
    os.process_cpu_count = os.cpu_count  # as Python defines it without sched_getaffinity
    os.supports_dir_fd.clear()  # or shutil.rmtree would use O_NONBLOCK

    sys.stdout = io.TextIOWrapper(sys.stdout.detach(), encoding="cp1252", line_buffering=True)
    sys.stderr.reconfigure(encoding="cp1252", errors="backslashreplace")

    # What other programs write to the registry.
    mimetypes.add_type("application/vnd.ms-excel", ".csv")
    mimetypes.add_type("text/plain", ".js")


if __name__ == "__main__":
    imitate_windows()
    sys.path.insert(0, os.getcwd())  # noqa: PTH109 - as `python -m` does
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
