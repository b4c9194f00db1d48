"""``claim-check local up`` with a wrong folder; `tests/integration/installs` has a project that it deploys."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from claim_check_ops.cli import app

pytestmark = pytest.mark.integration


def test_local_up_rejects_a_folder_without_cdk_json(tmp_path: Path) -> None:
    done = CliRunner().invoke(app, ["local", "up", "--project", str(tmp_path)], env={"COLUMNS": "200"})
    assert done.exit_code == 2
    assert "has no cdk.json" in " ".join(done.stderr.replace("│", " ").split())
