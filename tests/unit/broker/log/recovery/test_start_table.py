"""Rules 18 and 39 to 41: every row of the table that decides a log's start."""

import ast
import inspect
import sys
from collections.abc import Iterator
from dataclasses import fields
from enum import Enum
from itertools import product
from typing import Any, get_type_hints

import pytest
from klamm.broker.log.integrity.start_table import (
    Content,
    DamageFacts,
    Facts,
    FolderFacts,
    FrontFacts,
    LogFacts,
    Place,
    SegmentFacts,
    State,
    Summary,
    Verdict,
    decide,
)

TRUST, REBUILD, REPAIR, TRUNCATE, SET_ASIDE = Verdict

ROWS: dict[str, tuple[Facts, Verdict]] = {
    "another partition's folder": (FolderFacts(names_other_partition=True), SET_ASIDE),
    "a copy of a folder": (FolderFacts(has_rival=True), SET_ASIDE),
    "the log's own folder": (FolderFacts(), TRUST),
    "a foreign segment with its summary": (SegmentFacts(summary=Summary.FOREIGN, content=Content.SAME), SET_ASIDE),
    "only the summary is foreign": (SegmentFacts(summary=Summary.FOREIGN), REBUILD),
    "it continues a foreign segment": (SegmentFacts(summary=Summary.NONE, place=Place.AFTER_FOREIGN), SET_ASIDE),
    "a lone misplaced file": (SegmentFacts(summary=Summary.NONE, place=Place.IMPOSSIBLE, is_alone=True), SET_ASIDE),
    "a segment that the log has rolled": (SegmentFacts(summary=Summary.NONE, place=Place.IMPOSSIBLE), REBUILD),
    "it contradicts its summary": (SegmentFacts(summary=Summary.CURRENT, content=Content.OTHER), SET_ASIDE),
    "it contradicts an old summary": (SegmentFacts(summary=Summary.OLD, content=Content.OTHER), REBUILD),
    "a short compacted segment": (SegmentFacts(summary=Summary.CURRENT, content=Content.ENDS_EARLY), TRUNCATE),
    "a matching segment": (SegmentFacts(summary=Summary.CURRENT, content=Content.SAME, is_synced=True), TRUST),
    "a matching segment that was not synced": (SegmentFacts(summary=Summary.CURRENT, content=Content.SAME), REBUILD),
    "a summary from before a truncation": (FrontFacts(has_last_batch=False, kept_power=True), REBUILD),
    "the front of a damaged log": (FrontFacts(has_last_batch=True, kept_power=True, has_known_damage=True), REBUILD),
    "a front after a kill": (FrontFacts(has_last_batch=True, kept_power=True), TRUST),
    "a synced front after a power failure": (FrontFacts(has_last_batch=True, is_synced=True), TRUST),
    "any other front after a power failure": (FrontFacts(has_last_batch=True), REBUILD),
    "a half-written batch": (DamageFacts(has_offsets=False, is_in_last_segment=True), TRUNCATE),
    "extra bytes in a synced segment": (DamageFacts(has_offsets=False), REPAIR),
    "an end that nothing proves": (DamageFacts(is_last=True, is_end_known=False), TRUNCATE),
    "a hole at the end": (DamageFacts(is_unsynced=True, is_last=True, committed_may_follow=True), TRUNCATE),
    "a hole before uncommitted records": (DamageFacts(is_unsynced=True), TRUNCATE),
    "a hole before committed records": (DamageFacts(is_unsynced=True, committed_may_follow=True), REPAIR),
    "a flipped bit after a power failure": (DamageFacts(is_unsynced=True, is_bit_flip=True), REPAIR),
    "segments from before a join": (LogFacts(state=State.CURRENT, is_compacted=True, has_overlap=True), SET_ASIDE),
    "an old folder": (LogFacts(state=State.BEHIND_CHECKPOINT, is_compacted=True, is_shorter=True), TRUST),
    "old files over a compacted log": (
        LogFacts(state=State.BEHIND_CHECKPOINT, is_compacted=True, has_old_summary=True),
        SET_ASIDE,
    ),
    "a current state file": (LogFacts(state=State.CURRENT, is_compacted=True, has_old_summary=True), TRUST),
    "only the state file is old": (LogFacts(state=State.BEHIND_SUMMARIES, is_compacted=True), REBUILD),
    "a lost state file": (LogFacts(state=State.LOST), REBUILD),
}


@pytest.mark.rules("40")
@pytest.mark.parametrize("case", ROWS)
def test_the_verdict_of_each_row(case: str) -> None:
    facts, verdict = ROWS[case]
    assert decide(facts) is verdict


def test_the_cases_reach_every_row() -> None:
    source, first_line = inspect.getsourcelines(decide)
    returns = (node for node in ast.walk(ast.parse("".join(source))) if isinstance(node, ast.Return))
    unreached = {first_line + node.lineno - 1 for node in returns}

    def trace(frame: Any, *_: object) -> Any:
        if frame.f_code is decide.__code__:
            unreached.discard(frame.f_lineno)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        for facts, _ in ROWS.values():
            decide(facts)
    finally:
        sys.settrace(before)
    assert not unreached


def every(kind: Any) -> Iterator[Any]:
    names, types = [each.name for each in fields(kind)], get_type_hints(kind)
    values = [list(types[name]) if issubclass(types[name], Enum) else [False, True] for name in names]
    return (kind(**dict(zip(names, each, strict=True))) for each in product(*values))


@pytest.mark.rules("40")
def test_a_segment_is_only_trusted_if_it_was_synced_and_matches_its_own_summary() -> None:
    for facts in every(SegmentFacts):
        if decide(facts) is TRUST:
            assert facts.is_synced and facts.content is Content.SAME
            assert facts.summary in (Summary.CURRENT, Summary.OLD)


@pytest.mark.rules("40")
def test_an_old_summary_never_costs_a_segment() -> None:
    assert {decide(facts) for facts in every(SegmentFacts) if facts.summary is Summary.OLD} == {TRUST, REBUILD}


@pytest.mark.rules("45")
def test_a_log_is_never_truncated_at_damage_that_committed_records_may_follow() -> None:
    for facts in every(DamageFacts):
        if facts.has_offsets and facts.committed_may_follow and not facts.is_last:
            assert decide(facts) is REPAIR
