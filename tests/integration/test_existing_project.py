"""An existing uv project, with a ``src`` layout and Pillow, gets a pipeline from one construct and no new file."""

import pytest
from PIL import Image

from claim_check_cdk.packaging import uv
from claim_check_cdk.packaging.wheels import versions_in
from tests.support.deployed import deploy, run_command
from tests.support.projects import synthesize_project
from tests.support.unlocked_packages import EXCLUDE_NEWER
from tests.support.wheels import write_files

pytestmark = [pytest.mark.integration, pytest.mark.slow]

PROJECT = {
    "pyproject.toml": """
[project]
name = "gallery"
version = "1.0"
requires-python = ">=3.11"
dependencies = ["aws-cdk-lib", "pillow"]

[dependency-groups]
dev = ["pytest"]
""",
    "cdk.json": '{"app": "python app.py"}',
    "app.py": """
import aws_cdk as cdk

from claim_check_cdk import ClaimCheckPipeline

app = cdk.App()
stack = cdk.Stack(app, "Gallery")
ClaimCheckPipeline(stack, "Photos", handler="gallery.photos.handle", handler_package="src")
app.synth()
""",
    "src/rules/__init__.py": "LEAST_WIDTH = 100\n",
    "src/gallery/__init__.py": "",
    "src/gallery/photos.py": """
from PIL import Image

from claim_check import PermanentError
from rules import LEAST_WIDTH


class TooSmall(PermanentError):
    code = "TooSmall"


def handle(message, tx):
    if Image.open(message.open()).convert("L").width < LEAST_WIDTH:
        raise TooSmall("the photo is too narrow")
""",
}


def test_existing_uv_project_deploys_and_processes_images(embedded_aws, tmp_path, monkeypatch) -> None:
    shell = embedded_aws.environment()
    del shell["AWS_DEFAULT_REGION"]  # which leaves only AWS_REGION
    monkeypatch.setattr(embedded_aws, "environment", lambda: shell)
    project = write_files(tmp_path / "gallery", PROJECT)
    locked = uv.run([uv.find_uv(), "lock", *EXCLUDE_NEWER], cwd=project)
    assert locked.returncode == 0, locked.stderr

    deploy(embedded_aws, synthesize_project(project, tmp_path / "cdk.out"))

    [asset] = [folder for folder in (project / ".build" / "lambda").iterdir() if folder.is_dir()]
    of_the_library = {"anycrc", "aws-lambda-powertools", "isal", "jmespath", "typing-extensions", "webencodings"}
    assert set(versions_in(asset)) == {"pillow", *of_the_library}
    files = {path.relative_to(project).as_posix() for path in project.rglob("*") if path.is_file()}
    assert {name for name in files if not name.startswith(".build/")} == {*PROJECT, "uv.lock"}

    for width, outcome in ((200, "completed"), (20, "dead-lettered (TooSmall)")):
        photo = tmp_path / f"{width}.png"
        Image.new("RGB", (width, 50), "teal").save(photo)
        sent = run_command(embedded_aws, "send", str(photo), "--tenant", "t-1", "--type", "PhotoTaken", "--wait")
        assert outcome in sent.stdout, sent.stdout + sent.stderr
