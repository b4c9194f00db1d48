"""A failure's reason names the application's own line, and its log entry has the frames, but no data."""

import importlib
import sys

import pytest

from claim_check.consume.reasons import reason_of
from claim_check.testing import run, run_ingest

HANDLER = "import {}\n\ndef handle(*_):\n    {}.price()\n"
PRICING = "import rates\ndef price():\n    rates.rate('sec' + 'ret')\n"
RATES = "import json\n\n\n\ndef rate(currency):\n    json.loads(currency)\n"
INSTALLED_RATES = {"rates.py": RATES, "fx_tools-1.0.dist-info/RECORD": "rates.py,sha256=x,1\n"}


def calling(module):
    return HANDLER.format(module, module)


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Write files to import folders, and return the `handle` function of one of the modules."""

    def load(module, **folders):
        for folder, files in folders.items():
            root = tmp_path / folder.replace("_", "-")
            for name, text in files.items():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_text(text)
            monkeypatch.syspath_prepend(root)
        return importlib.import_module(module).handle

    yield load
    for name in list(sys.modules):
        if name.partition(".")[0] in {"acme", "common", "handler", "pricing", "rates", "shop"}:
            del sys.modules[name]


def failure(handler, **options):
    with pytest.raises(Exception) as raised:  # noqa: PT011 - any error has a reason
        handler()
    return reason_of(raised.value, handler, **options)


FLAT = {"handler.py": calling("pricing"), "pricing.py": PRICING}
SRC = {"shop/__init__.py": "", "shop/orders.py": calling("common.pricing"), "common/pricing.py": PRICING}
PACKAGE = {"shop/__init__.py": "", "shop/orders.py": calling("shop.pricing"), "shop/pricing.py": PRICING}
NAMESPACE = {
    "acme/billing/orders.py": calling("acme.billing.pricing"),
    "acme/billing/pricing.py": PRICING.replace("import rates", "from acme import rates"),
    "acme/rates.py": RATES,
    "acme_rates-1.0.dist-info/FILES": "acme/rates.py\n",
}
LAYOUTS = {
    "modules in a bundle": ("handler", {"task": FLAT | INSTALLED_RATES}),
    "two packages in a bundle": ("shop.orders", {"task": SRC | INSTALLED_RATES}),
    "one package in a bundle": ("shop.orders", {"task": PACKAGE | INSTALLED_RATES}),
    "a shared namespace": ("acme.billing.orders", {"task": NAMESPACE}),
    "only top_level.txt": ("handler", {"task": FLAT | {"rates.py": RATES, "fx-1.dist-info/top_level.txt": "rates\n"}}),
    "only a name": ("handler", {"task": FLAT | {"rates.py": RATES, "Rates-1.dist-info/METADATA": ""}}),
    "a layer": ("handler", {"task": FLAT, "python": INSTALLED_RATES}),
    "a virtual environment": ("shop.orders", {"src": SRC, "site_packages": {"rates.py": RATES}}),
    "an installed application": (
        "shop.orders",
        {"site_packages": SRC | INSTALLED_RATES | {"shop-1.dist-info/RECORD": "".join(f"{name},,\n" for name in SRC)}},
    ),
    "an application copied to site-packages": ("shop.orders", {"site_packages": PACKAGE | {"rates.py": RATES}}),
}


@pytest.mark.parametrize("module, folders", LAYOUTS.values(), ids=LAYOUTS)
def test_the_reason_names_the_innermost_line_of_the_applications_own_code(load, module, folders):
    assert failure(load(module, **folders)).text == "json.decoder.JSONDecodeError at pricing.py:3"


def test_a_package_of_the_lambda_runtime_is_not_the_applications_code(load, monkeypatch, tmp_path):
    monkeypatch.setenv("LAMBDA_RUNTIME_DIR", str(tmp_path / "runtime"))
    assert failure(load("handler", task=FLAT, runtime={"rates.py": RATES})).text.endswith(" at pricing.py:3")


def test_the_test_helpers_name_the_same_line(load, capsys):
    handler = load("handler", task=FLAT | INSTALLED_RATES)
    run(handler, max_attempts=1)
    assert "JSONDecodeError at pricing.py:3" in capsys.readouterr().err
    run_ingest(handler, handler, ("a.csv", b""))
    assert "JSONDecodeError at pricing.py:3" in capsys.readouterr().err


def logged(world, handler, **settings):
    world.send()
    world.deliver(world.consumer(handler, **settings))
    (line,) = [line for line in world.telemetry.lines if line.level == "error"]
    return line


def test_the_default_log_has_the_frames_without_source_or_values(load, world):
    line = logged(world, load("shop.orders", task=SRC | INSTALLED_RATES))
    assert line.fields["frames"].splitlines()[:4] == [
        "json.decoder.JSONDecodeError",
        "  shop/orders.py:4 in handle",
        "  common/pricing.py:3 in price",
        "  rates.py:6 in rate",
    ]
    assert line.fields["frames"].endswith(" in raw_decode")
    assert not [text for text in ("secret", "'sec'", "Expecting value") if text in str(line)]


def test_the_frames_name_causes_and_all_members_of_a_group(world):
    def member(error):
        error.add_note("secret")
        with pytest.raises(type(error)):
            raise error from OSError("secret")
        return error

    def handle(*_):
        raise ExceptionGroup("secret", [member(KeyError("secret")), member(ValueError("secret"))])

    frames = logged(world, handle).fields["frames"]
    assert [line for line in frames.splitlines() if not line.startswith(" ")] == [
        "builtins.KeyError",
        "caused by builtins.OSError",
        "while handling builtins.ExceptionGroup",
        "group member builtins.ValueError",
        "caused by builtins.OSError",
    ]
    assert frames.count(" in member") == 2
    assert "secret" not in frames


def test_a_member_that_was_never_raised_gets_the_line_of_its_group(world):
    def handle(*_):
        raise ExceptionGroup("rows", [KeyError()])

    assert "builtins.KeyError at test_frames.py:" in str(logged(world, handle))


def test_deep_recursion_keeps_both_ends_and_stays_short(world):
    def ping():
        pong()

    def pong():
        ping()

    lines = logged(world, lambda *_: ping()).fields["frames"].splitlines()
    assert len(lines) == 62
    assert lines[1].endswith("in <lambda>")
    assert lines[21].endswith("more lines]")


def test_a_repeated_frame_is_listed_once():
    def descend(depth=50):
        return descend(depth - 1) if depth else 1 / 0

    assert failure(descend).frames.endswith(" in descend [51 times]")


def test_a_long_or_circular_chain_of_causes_stays_short():
    errors = [KeyError() for _ in range(5000)]
    for error, cause in zip(errors, [*errors[1:], errors[0]], strict=True):
        error.__cause__ = cause

    def handle():
        raise errors[0]

    frames = failure(handle).frames
    assert frames.count("KeyError") == 10
    assert frames.endswith("[more errors]")


@pytest.mark.parametrize("field", ["frames", "traceback"])
def test_the_librarys_frames_are_folded_except_for_the_one_that_raised(world, field):
    def handle(message, _):
        list(message.rows(max_rejects=-1))

    text = logged(world, handle, tracebacks=True).fields[field]
    assert text.count("test_frames.py") == 1
    assert text.count("claim_check/") == 1
    assert text.index("test_frames.py") < text.index(" in claim_check]") < text.index("claim_check/")
