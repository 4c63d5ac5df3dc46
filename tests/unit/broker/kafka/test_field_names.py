"""Each field that a handler names in `make` or `get` exists in some version of its message that is served.

Both functions pass over a field that the version at hand lacks, so at run time a misspelt name is no error.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from pathlib import Path

import pytest
from klamm.broker.kafka import messages
from klamm.broker.kafka.table import APIS, Api

pytestmark = pytest.mark.job("slow")

KAFKA = Path(messages.__file__).parent
BY_NAME = {api.name: api for api in APIS.values()}
OTHER_FILES = {"client_library.py": "api_versions"}
"""Files that use `make` or `get` and are not named after their API."""


def api_of(path: Path) -> Api:
    return BY_NAME[OTHER_FILES.get(path.name, path.stem)]


def schema_fields(api: Api, side: str) -> dict[str, set[str]]:
    """The fields of each class of the "request" or the "response", over all versions that are served."""
    found: dict[str, set[str]] = {}
    for version in range(api.min_version, api.max_version + 1):
        schema = getattr(messages, f"{side}_schema")(api.name, version)
        for name, kind in vars(schema).items():
            if is_dataclass(kind) and kind.__module__ == schema.__name__:
                found.setdefault(name, set()).update(field.name for field in fields(kind))
    return found


def calls(source: str) -> list[ast.Call]:
    nodes = ast.walk(ast.parse(source))
    return [node for node in nodes if isinstance(node, ast.Call) and ast.unparse(node.func) in ("make", "get")]


def unknown_names(source: str, api: Api) -> Iterator[str]:
    """Where the source does not show the class, a name must belong to some part of the message."""
    requests, responses = schema_fields(api, "request"), schema_fields(api, "response")
    for call in calls(source):
        subject = call.args[0]
        if ast.unparse(call.func) == "get":
            whole = requests[messages.class_name(api.name, "Request")]
            known = whole if ast.unparse(subject) == "request" else set().union(*requests.values())
            names = [ast.literal_eval(call.args[1])]
        else:
            is_named = isinstance(subject, ast.Attribute)
            known = responses[subject.attr] if is_named else set().union(*responses.values())
            names = [name for keyword in call.keywords for name in keyword_names(keyword, source)]
        yield from (name for name in names if name not in known)


def keyword_names(keyword: ast.keyword, source: str) -> list[str]:
    """For `**values` and `**values(...)`: the keys of the dictionaries in what is assigned to `values`, and in the
    function `values` or `_values`.
    """
    if keyword.arg is not None:
        return [keyword.arg]
    name = ast.unparse(keyword.value.func if isinstance(keyword.value, ast.Call) else keyword.value)
    shared = [path.read_text() for path in (KAFKA / "handlers" / "shared").glob("*.py")]
    keys = [
        ast.literal_eval(key)
        for text in (source, *(text for text in shared if f"def {name}(" in text))
        for node in ast.walk(ast.parse(text))
        if defines(node, name)
        for part in ast.walk(node)
        if isinstance(part, ast.Dict)
        for key in part.keys
    ]
    assert keys, f"line {keyword.lineno}: cannot tell which fields **{name} has"
    return keys


def defines(node: ast.AST, name: str) -> bool:
    if isinstance(node, ast.Assign | ast.AnnAssign):
        return ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target) == name
    return isinstance(node, ast.FunctionDef) and node.name in (name, f"_{name}")


def test_handlers_name_only_fields_that_exist() -> None:
    sources = {path: path.read_text() for path in KAFKA.rglob("*.py")}
    users = {path: source for path, source in sources.items() if "messages import" in source and calls(source)}
    assert KAFKA / "handlers" / "metadata.py" in users
    assert [(path.name, name) for path, source in users.items() for name in unknown_names(source, api_of(path))] == []


@pytest.mark.parametrize(
    ("source", "unknown"),
    [
        ("make(schema.ListOffsetsResponse, throttle_tme=0, topics=())", "throttle_tme"),
        ("make(schema.ListOffsetsResponse, leader_epoch=0)", "leader_epoch"),  # a field of another class
        ("make(kind, leader_epoch=0, leader_epok=0)", "leader_epok"),
        ("more = {'topics': (), 'topiks': ()}; make(schema.ListOffsetsResponse, **more)", "topiks"),
        ("get(request, 'isolation_levl', 0)", "isolation_levl"),
        ("get(request, 'current_leader_epoch', 0)", "current_leader_epoch"),
        ("get(partition, 'current_leader_epok', 0)", "current_leader_epok"),
    ],
)
def test_a_misspelt_field_is_found(source: str, unknown: str) -> None:
    assert list(unknown_names(source, BY_NAME["list_offsets"])) == [unknown]
