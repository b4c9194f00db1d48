"""``cdk synth`` of the application beside an app that only includes its finished templates."""

from __future__ import annotations

import json
import shlex
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from benchmarks import child
from benchmarks.figure import Figure
from claim_check_ops.local import CdkCli

if TYPE_CHECKING:
    from benchmarks.stand import Stand

ROUNDS: Final = 3


def measure(stand: Stand) -> Iterator[Figure]:
    """With the CDK's validation, which is its default, and without."""
    ours, plain = stand.folder / "ours", stand.folder / "plain"
    apps = {ours: ["app.py"], plain: ["-m", __name__, str(ours)]}

    def seconds(output: Path, validation: str) -> float:
        command = ["node_modules/.bin/cdk", "synth", "--quiet", "--no-notices", "--no-version-reporting"]
        command += ["--output", str(output), "--app", shlex.join([sys.executable, *apps[output]])]
        variables = CdkCli(stand.aws, child.ROOT).environment() | {"CDK_VALIDATION": validation}
        began = time.perf_counter()
        child.execute(command, environment=variables, timeout=300, what="cdk synth", given="", log=stand.folder)
        return time.perf_counter() - began

    stand.say("cdk synth")
    ways = [(output, validation) for output in apps for validation in ("false", "true")]
    rounds = [[seconds(*way) for way in ways] for _ in range(ROUNDS)]
    mine, mine_validated, theirs, theirs_validated = map(min, zip(*rounds, strict=True))
    name = "cdk synth : an app that includes the finished templates"
    how = (
        f"both with cdk-nag; the best of {ROUNDS} rounds in turn. Without the CDK's validation, the default of app.py: "
        f"{mine:.1f} s : {theirs:.1f} s. With it, the default of the CDK: "
        f"{mine_validated:.1f} s : {theirs_validated:.1f} s"
    )
    yield Figure.noted(f"{name}, neither validated", round(mine / theirs, 2), unit="x", how=how)
    yield Figure.at_most(f"{name}, both validated", round(mine_validated / theirs_validated, 2), 1.4, unit="x", how=how)


def main(assembly: Path) -> None:
    """Synthesize the resources of an assembly again, with the same checks and acknowledgments."""
    import aws_cdk as cdk  # noqa: PLC0415 - it starts Node.js
    from aws_cdk.cloudformation_include import CfnInclude  # noqa: PLC0415 - the same
    from cdk_nag import AwsSolutionsChecks, ServerlessChecks  # noqa: PLC0415 - the same

    app = cdk.App()
    for path in assembly.glob("*.template.json"):
        name = path.name.partition(".")[0]
        stack = cdk.Stack(app, name, synthesizer=cdk.DefaultStackSynthesizer(generate_bootstrap_version_rule=False))
        CfnInclude(stack, "Resources", template_file=str(path))
        entries = json.loads((assembly / f"{name}.metadata.json").read_bytes()).values()
        rules = {rule for each in entries for one in each if "acknowledged" in one["type"] for rule in one["data"]}
        for rule in rules:
            cdk.Validations.of(stack).acknowledge(cdk.Acknowledgment(id=rule, reason="As in the application."))
    cdk.Validations.of(app).add_plugins(AwsSolutionsChecks(app), ServerlessChecks(app))
    app.synth()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
