"""Decides whether a failed run counts against the program. Pure.

Two faults change what a test can expect. After a write is refused permanently, a program may stop. After a bad record,
it may store that record or pass it on. Either can fail a test, and end it before it has checked everything. So a
failure is excused only with evidence that this is what happened, and never if the requests show a loss.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Final

from ...client.operations.wording import count_of
from ...faults.seen_request import SeenRequest
from .trial import Failure, Run, family_of

_STOPPED: Final = "the program stopped at the refused write, and had not committed past it"
_BEGAN_AGAIN: Final = "the program began again after the refused write, and has no offsets to resume from"
_KEPT: Final = "the program stored the bad record or passed it on, which the test does not expect"
_SKIPPED: Final = "the test skipped itself"


@dataclass(frozen=True, slots=True)
class Norm:
    """What the clients do in a run without faults."""

    reads: bool
    inputs: int
    """The sum of the offsets that they commit, or would commit if the test waited for it."""
    topics: frozenset[str]
    """The topics that they write to, without those whose names differ from run to run."""
    written: Mapping[str, int]
    """The number of records in each of these, if it is always the same. The key "" stands for all other topics."""

    @classmethod
    def of(cls, baselines: Sequence[Run]) -> Norm:
        """Returns what these runs have in common."""
        topics = frozenset(set.intersection(*(set(_written(run.requests)) for run in baselines)))
        first, *others = (_written(run.requests, topics) for run in baselines)
        return cls(
            reads=any(_is_read(each, run) for run in baselines for each in run.requests),
            inputs=max(_inputs(run.requests) for run in baselines),
            topics=topics,
            written={topic: count for topic, count in first.items() if all(each[topic] == count for each in others)},
        )


def judged(run: Run, norm: Norm) -> Run:
    """Returns the run with its `excuse`, or else with the failure that counts."""
    if run.failure is None:
        return run
    failures = (run.failure, *run.later_failures)
    excuses = [_excuse(failure, run, norm) for failure in failures]
    if None in excuses:
        return replace(run, failure=failures[excuses.index(None)])
    if loss := _loss(run, norm):
        return replace(run, failure=Failure("lost", f"{loss}\n{run.failure.message}"))
    return replace(run, excuse=excuses[0])


def failed_comparison(left: object, right: object, message: str) -> Failure:
    """Describes a failed `==`. Either side may be the expected one, so what looks like a surplus may be a loss."""
    if type(left) is int and type(right) is int:
        return Failure("assertion", message, (left, right))
    extra, others = _items(left), _items(right)
    if extra is None or others is None:
        return Failure("assertion", message)
    sizes = len(extra), len(others)
    if any(_is_bad(item) and extra[:index] + extra[index + 1 :] == others for index, item in enumerate(extra)):
        return Failure("surplus", message, sizes)
    if any(item not in extra for item in others):
        return Failure("assertion", message)
    return Failure("doubled" if all(item in others for item in extra) else "assertion", message, sizes)


def _excuse(failure: Failure, run: Run, norm: Norm) -> str | None:
    kind, families = failure.kind, {family_of(cause) for cause in run.fired}
    written = _written(run.requests, norm.topics)
    counts = [(written[topic], normal) for topic, normal in norm.written.items()]
    is_complete = all(count >= normal for count, normal in counts)
    grown = [(count, normal) for count, normal in counts if count > normal and is_complete]
    # The requests tell which side of a comparison is the expected one: it is the size of a topic without faults.
    counts_a_grown_topic = failure.sizes in grown
    if kind == "skip":
        return _SKIPPED
    if "bad_record" in families and run.crash is None:
        is_unreadable = kind in ("test_error", "client_error") and bool(grown)
        return _KEPT if kind == "surplus" or is_unreadable or (kind == "assertion" and counts_a_grown_topic) else None
    if "refusal" not in families:
        return None
    if run.crash == "restarted":
        # The refusal was for one write only, so the program had its chance to finish the work.
        has_repeated = counts_a_grown_topic or (kind in ("doubled", "unknown") and is_complete)
        return _BEGAN_AGAIN if not norm.reads and (has_repeated or kind in ("crash", "client_error")) else None
    # A service that runs in the test's own thread stops by raising an error. The kit sees its own programs stop.
    errors = ("client_error",) if run.program_names else ("client_error", "crash")
    has_stopped = run.crash == "down" or run.failure is None or run.failure.kind in errors
    return _STOPPED if has_stopped and kind != "doubled" else None


def _loss(run: Run, norm: Norm) -> str | None:
    """Describes the loss if more results are missing than the uncommitted records can still bring."""
    total = norm.inputs + sum(family_of(cause) == "bad_record" for cause in run.fired)
    committed, written = sum(_committed(run.requests).values()), _written(run.requests, norm.topics)
    for topic, count in norm.written.items() if norm.inputs else ():
        each = 1 if count <= norm.inputs else count  # of several results, any one record may bring nearly all
        if written[topic] + max(total - committed, 0) * each < count:
            place = repr(topic) if topic else "its output"
            return (
                f"results are lost: the program has committed {committed} of {count_of(total, 'record')}, and written "
                f"only {written[topic]} of {count} to {place}"
            )
    return None


def _is_read(request: SeenRequest, run: Run) -> bool:
    return request.api in ("Fetch", "ShareFetch") and (request.port in run.program_ports or not run.program_ports)


def _inputs(requests: Sequence[SeenRequest]) -> int:
    offsets = _committed(requests)
    # A quick test ends before the first automatic commit, but a program that stops commits when it closes its client.
    readers = {(group, topic) for group, topic, _ in offsets} or {
        (request.group, each.topic)
        for request in requests
        if request.api == "OffsetFetch"
        for each in request.partitions
    }
    for each in (each for request in requests if request.api == "Fetch" for each in request.partitions):
        end = (each.offset or 0) + each.records - each.ends_with_marker
        for key in ((*reader, each.partition) for reader in readers if each.records and reader[1] == each.topic):
            offsets[key] = max(offsets.get(key, 0), end)
    return sum(offsets.values())


def _committed(requests: Sequence[SeenRequest]) -> dict[tuple[str | None, str, int | None], int]:
    return {
        (request.group, each.topic, each.partition): each.offset or 0
        for request in _in_effect(requests)
        if request.api in ("OffsetCommit", "TxnOffsetCommit")
        for each in request.partitions
        if each.error is None
    }


def _written(requests: Sequence[SeenRequest], topics: Set[str] | None = None) -> Counter[str]:
    counts: Counter[str] = Counter()
    for request in _in_effect(requests):
        for each in request.partitions if request.api == "Produce" else ():
            counts[each.topic if topics is None or each.topic in topics else ""] += 0 if each.error else each.records
    return counts


def _in_effect(requests: Sequence[SeenRequest]) -> list[SeenRequest]:
    """Leaves out the requests of transactions that were not committed."""
    done: list[SeenRequest] = []
    pending: dict[str, list[SeenRequest]] = {}
    for request in requests:
        if request.transactional_id is None:
            done.append(request)
        elif request.api not in ("EndTxn", "InitProducerId"):
            pending.setdefault(request.transactional_id, []).append(request)
        elif request.error is None:
            ended = pending.pop(request.transactional_id, [])
            done += ended if request.committed else []
    return done


def _items(value: object) -> list[object] | None:
    if isinstance(value, Mapping | Set):
        return sorted(value.items() if isinstance(value, Mapping) else value, key=repr)
    return list(value) if isinstance(value, list | tuple) else None


def _is_bad(value: object) -> bool:
    """True if a value quotes the malformed record, or has no data at all. A good record may have some empty fields."""
    if "{malformed" in repr(value).lower():
        return True
    if isinstance(value, Mapping | list | tuple):
        return all(map(_is_bad, value.values() if isinstance(value, Mapping) else value))
    return value in (None, "", b"", "{}", b"{}")
