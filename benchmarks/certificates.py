"""TLS certificates for servers on loopback."""

import shutil
import subprocess
from pathlib import Path
from typing import Final

from benchmarks.figure import BenchmarkError

_HOST: Final = "127.0.0.1"


def make_certificate(certificate: Path, key: Path) -> None:
    """Write a self-signed certificate for 127.0.0.1, and its key."""
    openssl = shutil.which("openssl")
    if openssl is None:
        raise BenchmarkError("The command `openssl` is needed for a certificate; install openssl.")
    command = [openssl, "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    command += ["-pkeyopt", "ec_param_enc:named_curve"]  # not the default of LibreSSL, which macOS has
    command += ["-keyout", str(key), "-out", str(certificate), "-subj", f"/CN={_HOST}"]
    command += ["-addext", f"subjectAltName=IP:{_HOST}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - fixed arguments
    if done.returncode != 0:
        raise BenchmarkError(f"openssl made no certificate: {done.stderr[-1000:]}")
