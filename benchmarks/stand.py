"""The servers that benchmarks share. Each starts when it's first needed, and all stop at the end of the run."""

import os
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from benchmarks.certificates import make_certificate
from benchmarks.far_services import far_services
from benchmarks.figure import BenchmarkError
from benchmarks.s3_server import S3Server
from claim_check_ops.local import EmbeddedAws, EmbeddedAwsError
from claim_check_ops.local.embedded_aws import REGION
from claim_check_ops.local.postgres import EmbeddedPostgres


class Stand:
    """A context manager for the servers that all benchmarks share: an AWS emulator, an S3 server, and PostgreSQL.

    Each server starts on first use. Exiting the context stops the servers and deletes their temporary files.
    """

    def __init__(self, say: Callable[[str], None] = lambda _: None) -> None:
        """Set up without starting any server. ``say`` is called with a description of each step, to show progress."""
        self.say = say
        self._stack = ExitStack()
        self._starting = threading.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @cached_property
    def folder(self) -> Path:
        """A temporary folder that lasts for the whole run."""
        return Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="claim-check-bench-")))

    @cached_property
    def aws(self) -> EmbeddedAws:
        """The AWS emulator, started on first use."""
        self.say("starting the emulator")
        try:
            return self._stack.enter_context(EmbeddedAws())
        except EmbeddedAwsError as error:
            raise BenchmarkError(str(error)) from error

    @cached_property
    def s3(self) -> S3Server:
        """The real S3 server, started on first use."""
        self.say("starting the S3 server")
        return self._stack.enter_context(S3Server())

    @property
    def postgres(self) -> EmbeddedPostgres:
        """The PostgreSQL server, started on first use."""
        with self._starting:  # workloads on several threads ask at once
            return self._postgres

    @cached_property
    def _postgres(self) -> EmbeddedPostgres:
        self.say("starting PostgreSQL")
        try:
            return self._stack.enter_context(EmbeddedPostgres())
        except EmbeddedAwsError as error:
            raise BenchmarkError(str(error)) from error

    @cached_property
    def tls(self) -> tuple[Path, Path]:
        """A certificate for loopback, and its key."""
        paths = (self.folder / "certificate.pem", self.folder / "key.pem")
        make_certificate(*paths)
        return paths

    @contextmanager
    def stand_ins(self, content: int | Path = 0, *, has_tls: bool = False, **options: Any) -> Iterator[dict[str, str]]:
        """Run `far_services` with these arguments, and provide the environment of a child process that uses them."""
        with far_services(content, tls=self.tls if has_tls else None, **options) as endpoint:
            trusted = {"AWS_CA_BUNDLE": str(self.tls[0])} if has_tls else {}
            yield self.bare_environment() | trusted | {"AWS_ENDPOINT_URL": endpoint}

    @staticmethod
    def bare_environment() -> dict[str, str]:
        """Return environment variables for a child process, with fake credentials and no AWS endpoint or config."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        return kept | {
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_REGION": REGION,
            "AWS_DEFAULT_REGION": REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            "BOTO_DISABLE_CRT": "true",  # the CLI installs awscrt, but Lambda signs without it
            "NO_PROXY": "127.0.0.1",
            "no_proxy": "127.0.0.1",
        }

    def environment(self) -> dict[str, str]:
        """Return environment variables that point a child process at the emulator."""
        return self.aws.process_environment()

    def environment_with_s3(self) -> dict[str, str]:
        """Return environment variables that point S3 at the real server, and other services at the emulator."""
        return self.environment() | self.s3.environment()
