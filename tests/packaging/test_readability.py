"""The rules for names and docstrings in CONTRIBUTING.md that ruff cannot check."""

import ast
import re
from collections.abc import Iterator

import pytest
from harness.repository import PACKAGES, ROOT

pytestmark = pytest.mark.job("lint")

VAGUE_NAMES = {"each", "found"}
FIELD = re.compile(r":(raises|param|returns?)\b")
FIELD_LINE = re.compile(r":(raises [\w., ]+|param \w+|returns?): \S")


def docstring_problem(docstring: str) -> str | None:
    """Returns what would keep an editor or the site from showing the fields of a docstring, or None."""
    first_field = FIELD.search(docstring)
    if first_field is None:
        return None
    if not docstring[: first_field.start()].endswith("\n\n"):
        return "a description and an empty line must come before the fields"
    for line in docstring[first_field.start() :].splitlines():
        if FIELD.search(line, pos=1):
            return "each field must begin a line"
        if not FIELD_LINE.match(line) and not line.startswith(" "):
            return "the fields come last, each has a description, and its further lines are indented"
    return None


def problems_in(source: str) -> Iterator[tuple[int, str]]:
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name) if name in VAGUE_NAMES:
                yield node.lineno, f"name the thing instead of calling it `{name}`"
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                if problem := docstring_problem(ast.get_docstring(node) or ""):
                    yield node.lineno, problem


@pytest.mark.parametrize(
    ("docstring", "is_valid"),
    [
        ("Reads.\n\n:param path: a file\n:raises OSError: it cannot\n    be read", True),
        (":raises OSError: it cannot be read", False),
        ("Reads. :raises OSError: it cannot be read", False),
        ("Reads.\n\n:param path: a file. :raises OSError: it cannot be read", False),
        ("Reads.\n\n:raises OSError, ValueError: it cannot be read", True),
        ("Reads.\n\n:raises OSError: it cannot be read\n\nIt never blocks.", False),
    ],
)
def test_the_form_of_fields(docstring: str, is_valid: bool) -> None:
    assert (docstring_problem(docstring) is None) == is_valid


def test_the_product_follows_the_rules() -> None:
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py") if "_pb2" not in path.name]
    problems = [
        f"{path.relative_to(ROOT)}:{line}: {problem}"
        for path in paths
        for line, problem in problems_in(path.read_text(encoding="utf-8"))
    ]
    assert paths
    assert not problems, "\n".join(problems)
