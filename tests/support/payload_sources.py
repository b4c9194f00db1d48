"""Every sort of file that a caller can publish, built from contents that the test knows."""

import gzip
import io
import os
import socket
import tarfile
import tempfile
import threading
import zipfile
from contextlib import ExitStack, suppress
from http.client import HTTPResponse
from pathlib import Path
from types import SimpleNamespace

import urllib3
from botocore.response import StreamingBody


class Preempted(io.BytesIO):
    """Lets other threads run between a seek and the next read, as a slow disk does."""

    def read(self, size=-1, /):
        """Yield to other threads, and then read."""
        threading.Event().wait(0.0005)
        return super().read(size)


class WindowsPipe(io.FileIO):
    """Claims that it can seek, as a pipe does on Windows, where its position means nothing."""

    def seekable(self):
        return True

    def seek(self, *_):
        return 0

    def tell(self):
        return 7


class Sources(ExitStack):
    """Opens payloads, and closes them on exit."""

    def __init__(self, folder):
        super().__init__()
        self._folder = folder

    def path(self, content):
        path = Path(tempfile.mkdtemp(dir=self._folder)) / "payload"
        path.write_bytes(content)
        return path

    def file(self, content):
        """Open a file, and position it after a prefix."""
        file = self.enter_context(self.path(b"before" + content).open("rb"))
        file.seek(len(b"before"))
        return file

    def buffer(self, content):
        """Fill a buffer, and position it after a prefix."""
        buffer = io.BytesIO(b"before" + content)
        buffer.seek(len(b"before"))
        return buffer

    def slow_file(self, content):
        """Create a file on which threads collide."""
        return Preempted(content)

    def gzip_file(self, content):
        return self.enter_context(gzip.open(Preempted(gzip.compress(content, 1))))

    def reader(self, content):
        """Create an object that has only `read`, and supports no weak references."""
        return SimpleNamespace(read=Preempted(content).read)

    def pipe(self, content):
        reading, writing = os.pipe()
        self._send(os.fdopen(writing, "wb"), content)
        return self.enter_context(os.fdopen(reading, "rb"))

    def windows_pipe(self, content):
        return self.enter_context(io.BufferedReader(WindowsPipe(self.pipe(content).fileno(), closefd=False)))

    def pipe_path(self, content):
        """Name a pipe, as a shell's process substitution does."""
        return Path(f"/dev/fd/{self.pipe(content).fileno()}")

    def opened_pipe_path(self, content):
        """Open a pipe by its name, so that it looks like an ordinary file object."""
        return self.enter_context(self.pipe_path(content).open("rb"))

    def download(self, content, missing=0):
        """Receive the response that `urlopen` returns. The server leaves out the last ``missing`` bytes."""
        client, server = socket.socketpair()
        with client, server:
            header = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(content)
            self._send(server.makefile("wb"), header + content[: len(content) - missing])
            response = self.enter_context(HTTPResponse(client))
        response.begin()
        return response

    def buffered_download(self, content, missing=0):
        return io.BufferedReader(self.download(content, missing))

    def s3_body(self, content, missing=0):
        received = io.BytesIO(content[: len(content) - missing])
        return StreamingBody(urllib3.HTTPResponse(received, preload_content=False), len(content))

    def gzip_s3_body(self, content, missing=0):
        return self.enter_context(gzip.open(self.s3_body(gzip.compress(content, 1), missing)))

    def tar_members(self, contents, mode="r:"):
        packed = Preempted()
        with tarfile.open(fileobj=packed, mode=mode.replace("r", "w")) as archive:
            for number, content in enumerate(contents):
                member = tarfile.TarInfo(str(number))
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
        packed.seek(0)
        archive = self.enter_context(tarfile.open(fileobj=packed, mode=mode))  # noqa: SIM115 - closed on exit
        return (archive.extractfile(member) for member in archive)

    def compressed_tar_members(self, contents):
        return self.tar_members(contents, "r:gz")

    def streamed_tar_members(self, contents):
        """Yield members that can be read only until the next one is yielded."""
        return self.tar_members(contents, "r|")

    def zip_members(self, contents):
        archive = self.enter_context(zipfile.ZipFile(Preempted(), "w"))
        for number, content in enumerate(contents):
            archive.writestr(str(number), content)
        return (self.enter_context(archive.open(name)) for name in archive.namelist())

    def scratch_path(self, contents):
        """Yield one path, whose file is rewritten each time."""
        path = self.path(b"")
        for content in contents:
            path.write_bytes(content)
            yield path

    def reopened_scratch_file(self, contents):
        """Yield a rewritten file that's closed when the generator resumes."""
        for path in self.scratch_path(contents):
            with path.open("rb") as file:
                yield file

    def scratch_buffer(self, contents):
        """Yield one buffer, which is refilled each time."""
        return _refilled(io.BytesIO(), contents)

    def scratch_file(self, contents):
        """Yield one open file, which is refilled each time."""
        return _refilled(self.enter_context(self.path(b"").open("w+b")), contents)

    def refilled_pipe(self, contents):
        """Yield one stream, which has new content each time."""
        pipe = SimpleNamespace()
        for content in contents:
            pipe.read = io.BytesIO(content).read
            yield pipe

    def _send(self, file, content):
        def send():
            with suppress(ConnectionError), file:  # a reader may stop early
                file.write(content)

        thread = threading.Thread(target=send)
        thread.start()
        self.callback(thread.join)


def _refilled(file, contents):
    for content in contents:
        file.seek(0)
        file.truncate()
        file.write(content)
        file.seek(0)
        yield file
