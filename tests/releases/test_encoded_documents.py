"""A document keeps the bytes that the last release gave it. Otherwise, publishing it again would be a conflict."""

import dataclasses
import datetime as dt
import enum
import hashlib
import os
import random
import subprocess
import sys
import types
import uuid
from collections import OrderedDict, deque
from collections.abc import Mapping
from decimal import Decimal

import pydantic

from claim_check import Event, InvalidEvent


class Size(enum.Enum):
    SMALL = Decimal("0.50")
    LARGE = (1, "xl")


class Level(enum.IntEnum):
    HIGH = 3


@dataclasses.dataclass
class Pair:
    left: object
    right: object


@dataclasses.dataclass
class Lookup(Mapping):
    value: object

    def __getitem__(self, key):
        return self.value

    def __iter__(self):
        return iter(["key"])

    def __len__(self):
        return 1


class Model(pydantic.BaseModel):
    the_rate: float = pydantic.Field(alias="theRate")
    total: Decimal


ODD_VALUES = [
    *(None, True, -0.0, 1e-7, 1e22, 10**30, "", "\0", '"\0', "é\n\u2028", "%s", "\\u0000", Level.HIGH, *Size),
    *(Decimal("1E+3"), Decimal("-0.00"), dt.date(2026, 1, 31), dt.time(14, 30), uuid.UUID(int=7)),
    *(Model(theRate=1e-7, total=Decimal("1.10")), dt.datetime(2026, 1, 31, tzinfo=dt.UTC)),
]
REFUSED = [float("nan"), Decimal("NaN"), b"", frozenset(), "\ud800", deque(), Pair]


def document(chance, depth):
    if chance.random() < 0.01:
        return chance.choice(REFUSED)
    if depth == 0:
        return chance.choice([*ODD_VALUES, *[Decimal(chance.randrange(10**6)) / 100, chance.random()] * 8])
    parts = [document(chance, chance.randrange(depth)) for _ in range(chance.randint(2, 4))]
    members = {chance.choice([*"abcdefghij", 1, 2.5, None, Size.SMALL]): part for part in parts}
    forms = [parts, tuple(parts), members, OrderedDict(members), Pair(*parts[:2]), Pair(parts[0], members)]
    return chance.choice([*forms * 3, types.MappingProxyType(members), Lookup(parts)])


def outcomes():
    for seed in range(2000):
        try:
            payload = Event.json(document(random.Random(seed), 3), event_type="A", tenant_id="t").payload
            yield hashlib.sha256(payload).hexdigest()
        except InvalidEvent:
            yield "refused"


def test_random_documents_have_the_bytes_of_the_last_release():
    from tests.releases.released_code import NEWEST, files_of

    code = files_of(NEWEST, "lambda_src", "ops") / "lambda_src"
    printed = subprocess.check_output([sys.executable, __file__], env=os.environ | {"PYTHONPATH": str(code)}, text=True)
    origin, *released = printed.splitlines()
    assert origin.startswith(str(code))
    assert 0 < released.count("refused") < 500
    assert list(outcomes()) == released


if __name__ == "__main__":
    sys.stdout.write("\n".join([sys.modules["claim_check"].__file__, *outcomes()]))
