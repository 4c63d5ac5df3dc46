"""When a copy needs attention."""

from dataclasses import replace
from typing import Any

import pytest
from klamm.proto.copy_notes import Note, state_and_problem

NOW_MS = 1_000_000
EARLIER_MS = NOW_MS - 120_000
FINE = Note(began_ms=1, caught_up_ms=NOW_MS, cut_ms=NOW_MS, copier_ms=NOW_MS)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "caught up"),
        ({"caught_up_ms": EARLIER_MS, "cut_ms": EARLIER_MS}, "behind"),
        ({"cut_ms": EARLIER_MS}, "behind"),
        ({"caught_up_ms": 0, "cut_ms": 0}, "behind"),
        ({"caught_up_ms": 0, "cut_ms": 0, "began_ms": NOW_MS}, "copying"),
        ({"caught_up_ms": EARLIER_MS}, "copying"),
        ({"copier_ms": EARLIER_MS}, "no copier"),
        ({"topic_problem": "it was deleted"}, "stopped"),
    ],
)
def test_the_worst_partition_decides(changes: dict[str, Any], expected: str) -> None:
    state, problem = state_and_problem([FINE, Note.decode(replace(FINE, **changes).encode())], NOW_MS)
    assert state == expected
    assert bool(problem) == (expected not in ("caught up", "copying"))


@pytest.mark.parametrize("text", ["", "[1]", '{"cut_ms": "x", "error": 1, "new": 1}', f'{{"cut_ms": {2**64}}}'])
def test_a_foreign_commit_is_an_empty_note(text: str) -> None:
    assert Note.decode(text) == Note()
