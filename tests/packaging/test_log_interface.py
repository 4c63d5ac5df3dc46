"""Code outside `broker/log/` uses a log's methods and the functions in `broker/log/views/`, and none of its parts."""

import ast

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import new_log
from harness.repository import ROOT

pytestmark = pytest.mark.job("lint")

VALUES = {"config", "topic_partition", "disk"}  # the gauge belongs to the directory


def parts_used(source: str, parts: set[str]) -> list[str]:
    """Returns the uses of these attributes on anything that is called `log`, because this knows no types."""
    attributes = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Attribute))
    uses = (node for node in attributes if node.attr in parts)
    return [ast.unparse(node) for node in uses if ast.unparse(node.value).rpartition(".")[2] in ("log", "_log")]


def test_a_use_of_a_part_is_found() -> None:
    assert parts_used("self._log.state.stored; leader.state; log.config", {"state"}) == ["self._log.state"]


def test_no_other_code_reaches_through_a_log() -> None:
    parts = set(vars(new_log(FakeFileSystem()))) - VALUES
    paths = [path for path in (ROOT / "broker").rglob("*.py") if not path.is_relative_to(ROOT / "broker/log")]
    uses = {str(path.relative_to(ROOT)): parts_used(path.read_text(encoding="utf-8"), parts) for path in paths}
    assert {"state", "damage", "segments"} <= parts
    assert not {path: found for path, found in uses.items() if found}


def test_one_file_writes_the_start_into_the_state_file() -> None:
    fields = {"log_start_offset", "explained_to", "due_ms", "hidden_below"}
    writers = set()
    for path in (ROOT / "broker/log").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            is_state = isinstance(node, ast.Call) and ast.unparse(node.func).endswith(
                ("stored._replace", "StoredState")
            )
            if is_state and fields & {keyword.arg for keyword in node.keywords}:
                writers.add(path.name)
    assert writers == {"log_start.py"}
