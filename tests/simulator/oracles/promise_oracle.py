"""Compares the cluster's answers to clients with the whole logs, after all faults have ended: rules 2, 3, 16 and 17.

2   replicas hold the same records
3   a record that was acked, or read by a consumer, is at its offset, unless compaction or retention removed it.
    Compaction may remove what a later record replaces, and what was aborted
16  a record whose send was reported as failed is not there
17  a record of an idempotent producer is there once
"""

from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from simulator.ledger import Poll, Send
from simulator.oracles.breach import Report


class Record(NamedTuple):
    """One record of a log."""

    key: bytes | None
    value: bytes | None


class LogContents(NamedTuple):
    """The records of one partition on one broker's disk, by offset."""

    broker_id: int
    start_offset: int
    end_offset: int
    records: Mapping[int, Record]
    aborted: frozenset[int] = frozenset()  # records of aborted transactions: compaction removes them
    undone: frozenset[tuple[int, bytes | None, bytes | None]] = frozenset()
    """Offset, key and value of those that it has removed."""


class PromiseOracle:
    """Called at the end of a run, once for each partition."""

    def __init__(self, report: Report) -> None:
        self._report = report

    def replicas(self, name: str, logs: Sequence[LogContents], *, compacted: bool) -> None:
        """Compares all replicas of a recovered partition."""
        first = logs[0]
        for log in logs[1:]:
            if log.end_offset != first.end_offset:
                self._report(
                    2,
                    f"{name} ends at {first.end_offset} on broker {first.broker_id} and at {log.end_offset} on broker "
                    f"{log.broker_id}",
                )
            begin = max(log.start_offset, first.start_offset)
            for offset in sorted({*first.records, *log.records}):
                one, other = first.records.get(offset), log.records.get(offset)
                if offset < begin or one == other or (compacted and (one is None or other is None)):
                    continue
                self._report(
                    2,
                    f"{name} at offset {offset} is {one} on broker {first.broker_id} and {other} on broker "
                    f"{log.broker_id}",
                )
                return
            if compacted:
                self._compare_tables(name, first, log, begin)

    def _compare_tables(self, name: str, one: LogContents, other: LogContents, begin: int) -> None:
        """However far each is compacted, both must give a reader the same latest value of each key."""
        tables = [
            {
                record.key: record.value
                for at, record in sorted(log.records.items())
                if at >= begin and at not in log.aborted
            }
            for log in (one, other)
        ]
        for key in {**tables[0], **tables[1]}:
            if key is not None and tables[0].get(key) != tables[1].get(key):
                self._report(
                    41,
                    f"in {name}, {key!r} is {tables[0].get(key)!r} on broker {one.broker_id} and "
                    f"{tables[1].get(key)!r} on broker {other.broker_id}",
                )
                return

    def partition(
        self,
        name: str,
        log: LogContents,
        sends: Sequence[Send],
        polls: Sequence[Poll],
        *,
        compacted: bool,
        maybe_deleted: Container[bytes | None] = (),
    ) -> None:
        """Compares one partition with the answers that clients got, as far as they are binding. Tombstones for the keys
        in `maybe_deleted` may have been written too: their producers got no answer."""
        newest: dict[bytes | None, int] = {}
        places: dict[bytes | None, list[int]] = {}
        for offset, record in log.records.items():
            if offset not in log.aborted:  # otherwise it replaces nothing
                newest[record.key] = max(offset, newest.get(record.key, -1))
            if record.value is not None:
                places.setdefault(record.value, []).append(offset)
        # A tombstone and the record that it deletes may both be gone: that is its purpose.
        for key, offset in [
            *((send.key, send.offset) for send in sends if send.value is None and send.offset is not None),
            *((poll.key, poll.offset) for poll in polls if poll.value is None),
        ]:
            newest[key] = max(offset + 1, newest.get(key, -1))
        # What a client was told to be committed must be there, even if the log said that it was aborted.
        committed = {
            *((send.offset, send.key, send.value) for send in sends if send.transaction and send.transaction.confirmed),
            *((poll.offset, poll.key, poll.value) for poll in polls if poll.read_committed),
        }
        log = log._replace(undone=frozenset(each for each in log.undone if each not in committed))
        for send in sends:
            if send.key in maybe_deleted:
                newest[send.key] = log.end_offset
        for send in sends:
            self._check_send(name, log, send, places.get(send.value, []), newest, compacted=compacted)
        for poll in polls:
            self._check_there(
                name, log, poll.offset, Record(poll.key, poll.value), newest, f"read by {poll.consumer}", compacted
            )

    def read_on(self, name: str, log: LogContents, polls: Sequence[tuple[Poll, bool]], deleted_below: int = 0) -> None:
        """Consumers that read the whole partition got these records in order, each with whether it is binding. They
        must not have skipped any record that is there, unless it was deleted: such records are back if all replicas
        were killed before their next checkpoint."""
        last: dict[str, tuple[int, bool]] = {}
        for poll, promised in polls:
            before, was_promised = last.get(poll.consumer, (poll.offset, False))
            last[poll.consumer] = (poll.offset, promised)
            if not (promised and was_promised):
                continue
            skipped = range(max(before + 1, deleted_below), poll.offset)
            missed = next((offset for offset in skipped if offset in log.records), None)
            if missed is not None:
                self._report(
                    3,
                    f"{poll.consumer} was given offset {poll.offset} of {name} after {before}, and never {missed}: "
                    f"{log.records[missed]}",
                )

    def _check_send(
        self,
        name: str,
        log: LogContents,
        send: Send,
        offsets: list[int],
        newest: Mapping[bytes | None, int],
        *,
        compacted: bool,
    ) -> None:
        if send.failed is not None and offsets:
            self._report(
                16,
                f"{send.value!r} of {send.producer} is at offset {offsets[0]} of {name}, though it failed: "
                f"{send.failed}",
            )
        if not send.strong:
            return
        if len(offsets) > 1:
            self._report(17, f"{send.value!r} of {send.producer} is in {name} at the offsets {sorted(offsets)}")
        if send.acked_s is not None and send.offset is not None:
            wanted = Record(send.key, send.value)
            self._check_there(name, log, send.offset, wanted, newest, f"acked to {send.producer}", compacted)
        elif send.acked_s is not None and send.value is not None and not (offsets or compacted or log.start_offset):
            # The client does not know the offset; but nothing was deleted from a log that starts at 0.
            self._report(
                3,
                f"{send.value!r} was acked to {send.producer}, and is nowhere in {name}: the log of broker "
                f"{log.broker_id} goes to {log.end_offset}",
            )

    def _check_there(
        self,
        name: str,
        log: LogContents,
        offset: int,
        wanted: Record,
        newest: Mapping[bytes | None, int],
        why: str,
        compacted: bool,
    ) -> None:
        if offset < log.start_offset:
            return
        found = log.records.get(offset)
        may_be_gone = compacted and (newest.get(wanted.key, -1) > offset or (offset, *wanted) in log.undone)
        if found == wanted or (found is None and may_be_gone):
            return
        what = "nothing" if found is None else f"{found.value!r}"
        self._report(
            3,
            f"{wanted.value!r} was {why} at offset {offset} of {name}, where {what} is: the log of broker "
            f"{log.broker_id} goes from {log.start_offset} to {log.end_offset}",
        )
