"""Decides whether a failed run counts against the program. Pure.

A correct program may fail a test in three ways, and each is excused only with evidence that nothing was lost. It may
keep a bad record, or write its records again after a refusal: the test must then have run to its end, with nothing but
extra results in the kit's checks. Or it may stop at a refusal: the requests must then show a result for each commit.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Final

from ...client.operations.wording import count_of
from ...faults.seen_request import SeenPartition, SeenRequest
from .trial import REFUSAL, Failure, Run, family_of

_STOPPED: Final = "the program stopped at the refused write, and had not committed past it"
_BEGAN_AGAIN: Final = "the program began again after the refused write, and has no offsets to resume from"
_KEPT: Final = "the program stored the bad record or passed it on, which the test does not expect"


@dataclass(frozen=True, slots=True)
class Norm:
    """What the clients do in a run without faults."""

    reads: bool
    fetched: Counter[str]
    """The number of records that they read from each topic."""
    written: Counter[str]

    @classmethod
    def of(cls, run: Run) -> Norm:
        reads = [request for request in run.requests if request.api in ("Fetch", "ShareFetch")]
        offsets = {
            (partition.topic, partition.partition, (partition.offset or 0) + index)
            for request in reads
            for partition in request.partitions
            for index in range(partition.records - partition.ends_with_marker)
        }
        return cls(
            reads=any(request.port in run.program_ports or not run.program_ports for request in reads),
            fetched=Counter(topic for topic, _, _ in offsets),
            written=_written(run.requests),
        )


def judged(run: Run, norm: Norm) -> Run:
    """Returns the run with its `excuse`, or else with the failure that counts."""
    if run.failure is None:
        return run
    failures = (run.failure, *run.later_failures)
    excuses = [_excuse(failure, run, norm) for failure in failures]
    if None in excuses:
        return replace(run, failure=failures[excuses.index(None)])
    if _STOPPED in excuses and (loss := _possible_loss(run, norm)):
        return replace(run, failure=Failure("assertion", f"{loss}\n{run.failure.message}"))
    return replace(run, excuse=excuses[0])


def _excuse(failure: Failure, run: Run, norm: Norm) -> str | None:
    families = {family_of(cause) for cause in run.fired}
    if "bad_record" in families:
        return _KEPT if failure.kind == "surplus" and run.crash is None else None
    if "refusal" not in families:
        return None
    if run.crash == "restarted":  # the refusal was for one write only, so it had its chance to finish the work
        return _BEGAN_AGAIN if failure.kind == "surplus" and not norm.reads else None
    # A service that runs in the test's own thread stops by raising an error. The kit sees its own programs stop.
    errors = ("client_error",) if run.program_names else ("client_error", "crash")
    has_stopped = run.crash == "down" or (run.failure is not None and run.failure.kind in errors)
    return _STOPPED if has_stopped and failure.kind not in ("doubled", "surplus") else None


def _possible_loss(run: Run, norm: Norm) -> str | None:
    """Describes the doubt unless each committed record had its results written before the refusal.

    Requests do not show which records a filter has dropped, so such a record looks the same as a lost one.
    """
    refused = {partition.topic for partition in _partitions(run.requests, "Produce") if partition.error == REFUSAL}
    before = list(takewhile(lambda request: request.error != REFUSAL, run.requests))
    committed = _committed(run.requests)
    for topic in refused:
        inputs = [name for name in committed if name != topic]
        # A topic whose name differs from run to run is taken for the largest one.
        normal = norm.written[topic] or max(norm.written.values(), default=0)
        fetched = sum(norm.fetched[name] for name in inputs) or max(norm.fetched.values(), default=1)
        count = sum(committed[name] for name in inputs)
        written = _written(before)[topic]
        if written < count * max(normal // fetched, 1):
            return (
                f"results may be lost: the program has committed {count_of(count, 'record')}, but had written only "
                f"{written} to {topic!r} when a write was refused"
            )
    return None


def _committed(requests: Sequence[SeenRequest]) -> Counter[str]:
    """Returns the number of records of each topic that a group will not get again."""
    counts: Counter[str] = Counter()
    offsets: dict[tuple[str | None, str, int | None], int] = {}
    for request in _in_effect(requests):
        for partition in request.partitions:
            if request.api in ("OffsetCommit", "TxnOffsetCommit") and partition.error is None:
                offsets[request.group, partition.topic, partition.partition] = partition.offset or 0
            counts[partition.topic] += sum(
                last + 1 - first for first, last, how in partition.acknowledged if how == "accept"
            )
    for (_, topic, _), offset in offsets.items():
        counts[topic] += offset
    return +counts


def _written(requests: Sequence[SeenRequest]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for partition in _partitions(_in_effect(requests), "Produce"):
        counts[partition.topic] += 0 if partition.error else partition.records
    return counts


def _partitions(requests: Sequence[SeenRequest], api: str) -> Iterator[SeenPartition]:
    return (partition for request in requests if request.api == api for partition in request.partitions)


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
