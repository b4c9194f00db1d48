"""The command that a user runs after a deployment."""

import json

from tests.aws.runner import Mismatch, expect


def claim_check_verify_passes(app):
    done = app.command("verify", app.name, "--timeout", f"{app.patience}s", "--json")
    if not done.stdout:
        raise Mismatch(done.stderr)
    report = json.loads(done.stdout)
    failures = [
        f"{check['of']}, {check['sent']}: {check['found']}"
        for check in report["checks"]
        if check["found"] != check["expected"]
    ]
    expect("failed checks", failures, [])
    expect("checks (five for each pipeline, two ingests, a topic, a bus, and an outbox)", len(report["checks"]), 20)
    expect("exit code", done.returncode, 0)
