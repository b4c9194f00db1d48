"""Turns the operator's part of the permissions page into IAM statements, so that tests grant exactly what it says."""

import re
from collections.abc import Iterator, Mapping, Sequence

from tests.support.pages import DOCS

PAGE = (DOCS / "reference" / "permissions.md").read_text(encoding="utf-8")

_ACTION = re.compile(r"`([a-z0-9]+:[A-Z]\w+)`")
_GRANT = re.compile(r"`(\w+\.grant_\w+)`")
_ON_RESOURCE = re.compile(r" on ((?:(?!`\w+:)[^.])*)")
"""Follows the actions that it is about, and ends at the next action or with the sentence."""


def table_rows(heading: str) -> list[list[str]]:
    """The cells of the table rows in a section."""
    section = PAGE.partition(f"\n### {heading}\n")[2].partition("\n#")[0]
    lines = [line for line in section.splitlines() if line.startswith("| ")]
    rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]
    assert rows, heading
    return [row for row in rows[1:] if row[0] != "---"]


class DocumentedPolicies:
    def __init__(self, resources: Mapping[str, Sequence[str]], grants: Mapping[str, list[dict]]) -> None:
        """``resources`` has the ARNs for a pattern of the page's words, and ``grants`` each method's statements."""
        self._resources = resources
        self.grants = grants

    def of_section(self, heading: str) -> list[dict]:
        """The statements of a table with a row for each resource."""
        statements = []
        for resource, actions, *_ in table_rows(heading):
            listed, _, on_index = actions.partition(", and `dynamodb:Query` on")
            statements += self._statements(listed, resource)
            if on_index:
                statements += self._statements("`dynamodb:Query`", on_index)
        return statements

    def of_command(self, heading: str, command: str) -> list[dict]:
        """The statements in a command's row, which names actions "on" a resource, and grant methods."""
        (needs,) = (row[1] for row in table_rows(heading) if f"`{command}`" in row[0])
        *parts, rest = _ON_RESOURCE.split(needs)
        statements = list(self._statements(rest, "*"))
        for actions, resource in zip(parts[::2], parts[1::2], strict=True):
            statements += self._statements(actions, resource)
        return statements

    def of_role(self, heading: str) -> list[dict]:
        """The actions in the table of a function's role, on any resource."""
        return [{"Effect": "Allow", "Action": _ACTION.findall(row[1]), "Resource": "*"} for row in table_rows(heading)]

    def to_find_the_deployment(self) -> list[dict]:
        return [one for _, needs in table_rows("Find the deployment") for one in self._statements(needs, "*")]

    def _statements(self, text: str, resource: str) -> Iterator[dict]:
        for method in _GRANT.findall(text):
            yield from self.grants[method]
        if actions := _ACTION.findall(text):
            yield {"Effect": "Allow", "Action": actions, "Resource": self._arns(resource)}

    def _arns(self, words: str) -> list[str]:
        if "`open` index" in words:
            return ["arn:aws:dynamodb:*:*:table/*/index/open"]
        named = [arn for name, arns in self._resources.items() if re.search(name, words, re.IGNORECASE) for arn in arns]
        assert named, f"no resource is known as {words!r}"
        return named
