"""Finds the code that writes to a database, wherever a guide, the reference, or a docstring offers it to be copied.

The search errs on the side of finding too much, because an exemption costs only a line.
"""

import ast
import re

from tests.support.pages import DOCS, EXAMPLES, ROOT

SIGNATURE = re.compile(r"\bdef \w+\(.*?\)(?: -> .*?)?:|\blambda [\w, ]*:", re.DOTALL)
# A parameter that's annotated as a transaction, follows a message, or is the second of two without annotations.
TRANSACTION = re.compile(r"(\w+): [\w.'\"]*Transaction|Message,\s+(\w+)|(?:\(|lambda )\w+, (\w+)(?:\)|:\n)")
CLIENT_WRITE = re.compile(r"\.(execute\w*|(put|update|delete|\w+_write)_items?|batch_writer|save|\w*create|commit)\(")
# A block that's copied from an example is searched in its file.
COPIED_BLOCK = re.compile(r"<!-- (?:include|excerpt): (?!tests/)(\S+\.py) -->\n *```.*?```", re.DOTALL)
INLINE_CODE = re.compile(r"(?<!`)(``?)[^`]+\1(?!`)")
# The reference pages that offer handlers to copy.
HOW_TO_REFERENCE = ("handlers.md", "loads.md", "outbox.md", "producers.md", "test-kit.md")


def writes(code):
    """Whether code uses a transaction, under any name, or writes through a database client or an ORM."""
    parameters = TRANSACTION.findall("".join(f"{signature}\n" for signature in SIGNATURE.findall(code)))
    transactions = "|".join(["tx", *map("".join, parameters)])
    use = re.compile(rf"\b({transactions})(\.\w+\(|\.connection|\.join|[,)]|$)", re.MULTILINE)
    body = SIGNATURE.sub("", code)
    return bool(use.search(body) or CLIENT_WRITE.search(body))


def in_example(source):
    """Map each top-level statement that writes to the names that it uses. Tests and their fixtures don't count."""
    module = ast.parse(source)
    found = {}
    for node in module.body[1:] if ast.get_docstring(module) else module.body:
        name = getattr(node, "name", f"line {node.lineno}")
        code = ast.unparse(node)
        if writes(code) and not code.startswith(("def test_", "@pytest.")):
            found[name] = {one.id for one in ast.walk(node) if isinstance(one, ast.Name)}
    return found


def in_text(text, name):
    """Return the passages that write in a page or a docstring, as ``NAME``, ``NAME 2``, and so on."""
    passages = re.split(r"\n(?=[^\s)])", INLINE_CODE.sub("", COPIED_BLOCK.sub("", text)))
    return {f"{name} {number}".removesuffix(" 1"): one for number, one in enumerate(filter(writes, passages), 1)}


def in_docstrings(node, name=""):
    """Return the passages that write in the docstrings of a module or a class, and of its public members."""
    found = in_text(ast.get_docstring(node) or "", name or "__doc__")
    for member in node.body:
        is_definition = isinstance(member, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
        if is_definition and not re.match(r"_[^_]", member.name):
            found |= in_docstrings(member, f"{name}.{member.name}".removeprefix("."))
    return found


def all_writers():
    """Map each writer, as ``PATH:NAME``, to everything in its file that it uses, in the same form."""
    found = {}
    files = set()
    for page in [*(DOCS / "guides").glob("*.md"), *(DOCS / "reference" / name for name in HOW_TO_REFERENCE)]:
        text = page.read_text(encoding="utf-8")
        found |= {f"{page.name}:{name}": set() for name in in_text(text, "block")}
        files |= {ROOT / shown for shown in COPIED_BLOCK.findall(text)}
        files |= {EXAMPLES / linked for linked in re.findall(r"\]\(\.\./examples/(\S+?\.py)[#)]", text)}
    for file in files:
        path = file.relative_to(ROOT).as_posix().removeprefix("docs/examples/")
        for name, used in in_example(file.read_text(encoding="utf-8")).items():
            found[f"{path}:{name}"] = {f"{path}:{one}" for one in used}
    for root in ("lambda_src", "constructs", "ops"):
        for file in (ROOT / root).rglob("*.py"):
            names = in_docstrings(ast.parse(file.read_text(encoding="utf-8")))
            found |= {f"{file.relative_to(ROOT).as_posix()}:{name}": set() for name in names}
    return found
