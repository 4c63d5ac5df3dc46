"""In `broker/log/` and `broker/replication/`, an object changes its own fields; see "Style" in CONTRIBUTING.md."""

import ast
from collections.abc import Iterator

import pytest
from harness.repository import ROOT

pytestmark = pytest.mark.job("lint")

FOLDERS = ("broker/log", "broker/replication")
MESSAGES = {"command", "data", "entry", "into", "position", "report", "request", "response", "_response"}
"""The names under which these folders fill in protobuf messages, which have no methods of ours."""


def fields_of(owner: ast.ClassDef) -> set[str]:
    """Returns the fields that a class declares, as a dataclass does or by assigning them to `self`."""
    declared = {ast.unparse(node.target) for node in owner.body if isinstance(node, ast.AnnAssign)}
    return declared | {target.attr for target in writes_in(owner) if ast.unparse(target.value) == "self"}


def writes_in(tree: ast.AST) -> Iterator[ast.Attribute]:
    return (node for node in ast.walk(tree) if isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load))


def new_instances(owner: ast.ClassDef) -> set[str]:
    """Returns the variables in which a class builds other instances of itself."""
    return {
        ast.unparse(node.targets[0])
        for node in ast.walk(owner)
        if isinstance(node, ast.Assign) and ast.unparse(node.value).startswith(("cls(", "type(self)("))
    }


def foreign_writes(source: str) -> Iterator[ast.Attribute]:
    """Yields the assignments to fields of other objects. This goes by names, because it knows no types."""
    module = ast.parse(source)
    classes = [node for node in module.body if isinstance(node, ast.ClassDef)]
    has_messages = "_pb2" in source
    for statement in module.body:
        own = {"self", *new_instances(statement)} if isinstance(statement, ast.ClassDef) else set()
        record_fields = {name for record in classes if record is not statement for name in fields_of(record)}
        for target in writes_in(statement):
            receiver = ast.unparse(target.value)
            is_message = has_messages and receiver.removeprefix("self.") in MESSAGES
            is_record = isinstance(target.value, ast.Name) and target.attr in record_fields
            if receiver not in own and not is_message and not is_record:
                yield target


@pytest.mark.parametrize(
    ("statement", "is_allowed"),
    [
        ("self.failure = None", True),
        ("data.log_start_offset = 0", True),
        ("watched.until_ms = 0", True),
        ("copy = type(self)(); copy.failure = None", True),
        ("log.log_start_offset = 0", False),
        ("log.failure = None", False),
        ("self.log.until_ms = 0", False),
        ("self.log.disk.free_bytes -= 1", False),
        ("first, log.state.due_ms = 0, 0", False),
        ("del log.disk", False),
    ],
)
def test_which_writes_are_allowed(statement: str, is_allowed: bool) -> None:
    source = f"import a_pb2\nclass Watched:\n until_ms: int\nclass Owner:\n def f(self): self.failure = 1; {statement}"
    assert (not list(foreign_writes(source))) == is_allowed


@pytest.mark.parametrize("folder", FOLDERS)
def test_an_object_changes_its_own_fields(folder: str) -> None:
    paths = list((ROOT / folder).rglob("*.py"))
    problems = [
        f"{path.relative_to(ROOT)}:{target.lineno}: call a method of the owner to change `{ast.unparse(target)}`"
        for path in paths
        for target in foreign_writes(path.read_text(encoding="utf-8"))
    ]
    assert paths
    assert not problems, "\n".join(problems)
