"""Finds the rows that an interrupted snapshot of Debezium has left behind.

After an interruption, Debezium takes the whole snapshot again, and sends no deletes for the rows that have gone since.
So while a table has only rows of unfinished snapshots, the start of the next one ends them all. But a snapshot that
follows a finished one may have a filter, and must end nothing. A snapshot has finished if one of its rows says so, or
if its server has streamed an event. That can be in any partition, so each record before the new start must be known.

Source: `SnapshotRecord` and `RelationalSnapshotChangeEventSource` in Debezium.
"""

import json
from collections.abc import Mapping
from dataclasses import astuple, dataclass, field
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from .facts import Mark, offset_for_each, positions_of, server_of

STARTS: Final = frozenset({Mark.FIRST, Mark.FIRST_IN_DATA_COLLECTION})
_ENDS: Final = frozenset({Mark.LAST, Mark.LAST_IN_DATA_COLLECTION})
_SHOWS_MORE_ROWS: Final = frozenset({Mark.TRUE, Mark.FIRST_IN_DATA_COLLECTION})
"""If the first table of a snapshot has one row, that is marked only as `first`, although the table is complete."""
_NOTES_MAX: Final = 1000
"""The limit for snapshots and streamed events together, because a sink stores them with each commit."""


class Place(NamedTuple):
    """Where a record is in its topic, and in the database's log."""

    partition: int
    offset: int
    time_ms: int
    position: int | None


class Replaced(NamedTuple):
    """The rows of an unfinished snapshot that another one has followed."""

    source: str | None
    position: int
    ends: dict[int, int]
    """The offsets before which they are. A streamed event can have the same position, but comes later."""


class Decision(NamedTuple):
    """What some starts of snapshots mean for the earlier rows."""

    replaced: list[Replaced]
    is_in_doubt: bool
    """One of the starts follows rows that stay, although the database may have deleted them."""


@dataclass
class _Snapshot:
    """The rows of one table at one position in the database's log."""

    source: str | None
    place: Place
    """That of its start. Until that has been read, that of another row."""
    marks: list[int] = field(default_factory=list)
    first_offsets: dict[int, int] = field(default_factory=dict)
    """By partition. They are only kept until the decision."""
    is_decided: bool = False

    @property
    def has_start(self) -> bool:
        return not STARTS.isdisjoint(self.marks)

    @property
    def is_unfinished(self) -> bool:
        return self.has_start and _ENDS.isdisjoint(self.marks) and not _SHOWS_MORE_ROWS.isdisjoint(self.marks)

    def add(self, mark: int, place: Place) -> None:
        if mark in STARTS and not self.has_start:
            self.place = place
        if mark not in self.marks:
            self.marks.append(mark)
        if not self.is_decided:
            first_offset = self.first_offsets.get(place.partition, place.offset)
            self.first_offsets[place.partition] = min(first_offset, place.offset)

    def surely_follows(self, other: Place) -> bool:
        if other.partition in self.first_offsets:
            return other.offset < self.first_offsets[other.partition]
        return other.time_ms < self.place.time_ms

    def surely_precedes(self, other: Place) -> bool:
        if other.partition in self.first_offsets:
            return other.offset >= self.first_offsets[other.partition]
        is_higher = self.place.position is None or (other.position or 0) >= self.place.position
        return is_higher and other.time_ms >= self.place.time_ms


class Snapshots:
    """What the records of a topic have shown about snapshots. The partitions can be read in any order.

    :param stored: a result of `dump`
    """

    def __init__(self, stored: str | None = None) -> None:
        known_through, streamed, snapshots = json.loads(stored) if stored else ([], [], [])
        # The last record of each partition up to which no offset is missing. Retention, compaction or a bad record
        # may have hidden the end of a snapshot.
        self._known_through = {place[0]: Place(*place) for place in known_through}
        # The first streamed event of each server in each partition.
        self._streamed = {(server, place[0]): Place(*place) for server, place in streamed}
        self._snapshots: dict[tuple[Any, ...], _Snapshot] = {}
        for source, place, marks, first_offsets, is_decided in snapshots:
            offsets = {int(partition): offset for partition, offset in first_offsets.items()}
            snapshot = _Snapshot(source, Place(*place), marks, offsets, is_decided)
            self._snapshots[_identity(source, snapshot.place)] = snapshot

    def dump(self) -> str:
        """Returns all of it as JSON. Tables store that, so its form must not change."""
        streamed = [(server, place) for (server, _), place in self._streamed.items()]
        snapshots = [astuple(snapshot) for snapshot in self._snapshots.values()]
        return json.dumps([list(self._known_through.values()), streamed, snapshots], separators=(",", ":"))

    def observe(self, facts: pa.Table) -> bool:
        """Takes note of the next good records. Returns False if a snapshot starts in them for which it has no room."""
        position = positions_of(facts)
        records = facts.select(["partition", "offset", "time_ms", "source", "mark"]).append_column("position", position)
        records = records.sort_by([("partition", "ascending"), ("offset", "ascending")])
        for event in _first_of_each_kind(records).to_pylist():
            if not self._note(event):  # to later decisions, these records are missing
                return STARTS.isdisjoint(pc.unique(facts["mark"]).to_pylist())
        start = 0
        for count in pc.value_counts(records["partition"]).to_pylist():
            self._advance(count["values"], records.slice(start, count["counts"]))
            start += count["counts"]
        return True

    def _note(self, event: dict[str, Any]) -> bool:
        """Returns False if there is no room for the event."""
        place = _place_of(event)
        has_room = len(self._snapshots) + len(self._streamed) < _NOTES_MAX
        # Without a position, a row cannot be assigned to its snapshot. It then counts as any other event.
        if event["mark"] == Mark.STREAMED or (place.position is None and event["mark"] not in STARTS):
            stream = (server_of(event["source"]), place.partition)
            if stream not in self._streamed and not has_room:
                return False
            first = self._streamed.get(stream, place)
            self._streamed[stream] = place if place.offset < first.offset else first
        else:
            identity = _identity(event["source"], place)
            if identity not in self._snapshots and not has_room:
                return False
            self._snapshots.setdefault(identity, _Snapshot(event["source"], place)).add(event["mark"], place)
        return True

    def _advance(self, partition: int, records: pa.Table) -> None:
        known_end = self._known_end(partition)
        if records["offset"][0].as_py() < known_end:  # a rollback of the table may have brought removed rows back
            for snapshot in self._snapshots.values():
                snapshot.is_decided = False
                snapshot.first_offsets.setdefault(snapshot.place.partition, snapshot.place.offset)
            records = records.filter(pc.greater_equal(records["offset"], known_end))
        has_no_gap = pc.equal(records["offset"], pa.arange(known_end, known_end + len(records)))
        if count := has_no_gap.combine_chunks().true_count:
            self._known_through[partition] = _place_of(records.slice(count - 1, 1).to_pylist()[0])

    def _known_end(self, partition: int) -> int:
        return self._known_through[partition].offset + 1 if partition in self._known_through else 0

    def undecided_starts(self) -> list[Place]:
        """Returns the starts that wait for `decide`."""
        return [snapshot.place for snapshot in self._undecided()]

    def _undecided(self) -> list[_Snapshot]:
        return [snapshot for snapshot in self._snapshots.values() if snapshot.has_start and not snapshot.is_decided]

    def decide(self, ends: Mapping[int, int]) -> Decision:
        """Decides about each start before these ends, once. Records that were not observed by now count as missing.

        :param ends: the end offsets of all partitions of the topic at one moment
        """
        replaced = []
        doubtful = set()
        for new in self._undecided():
            if not is_within(new.place, ends):
                continue
            others = [other for other in self._snapshots.values() if other.source == new.source and other is not new]
            earlier = [other for other in others if not new.surely_precedes(other.place)]
            streamed = [place for (server, _), place in self._streamed.items() if server == server_of(new.source)]
            old_positions = _unfinished_positions(earlier, new)
            if old_positions and all(map(new.surely_precedes, streamed)) and self._knows_all_before(new, ends):
                replaced += [Replaced(new.source, position, self._ends_before(streamed)) for position in old_positions]
            elif earlier or any(map(new.surely_follows, streamed)) or self._follows_gap(new.place):
                doubtful.add((new.source, new.place.position))
            new.is_decided = True
            new.first_offsets.clear()
        doubtful -= {(old.source, old.position) for old in replaced}
        return Decision(replaced, is_in_doubt=bool(doubtful))

    def _ends_before(self, streamed: list[Place]) -> dict[int, int]:
        """Returns the offset in each partition before which it is known to have none of these events."""
        ends = {partition: self._known_end(partition) for partition in self._known_through}
        return ends | {place.partition: min(place.offset, self._known_end(place.partition)) for place in streamed}

    def _follows_gap(self, place: Place) -> bool:
        return place.offset > self._known_end(place.partition)

    def _knows_all_before(self, snapshot: _Snapshot, ends: Mapping[int, int]) -> bool:
        incomplete = [partition for partition, end in ends.items() if self._known_end(partition) < end]
        last_known = [self._known_through.get(partition) for partition in incomplete]
        return all(place is not None and snapshot.surely_precedes(place) for place in last_known)


def is_within(place: Place, ends: Mapping[int, int]) -> bool:
    """Returns True if the record was there when the partitions had these end offsets."""
    return place.offset < ends.get(place.partition, 0)


def is_left_behind(facts: pa.Table, replaced: list[Replaced]) -> pa.Array:
    """Returns true for each row that is from one of these snapshots."""
    is_left = pa.chunked_array([pa.repeat(False, len(facts))])
    positions = positions_of(facts)
    for source, position, ends in replaced:
        has_source = pc.is_in(facts["source"], pa.array([source], pa.string()))
        has_position = pc.equal(positions, position)
        is_early = pc.less(facts["offset"], offset_for_each(facts["partition"], ends))
        is_left = pc.or_(is_left, pc.and_(pc.and_(has_source, has_position), is_early).fill_null(False))
    return is_left.combine_chunks()


def _unfinished_positions(earlier: list[_Snapshot], new: _Snapshot) -> list[int]:
    """Returns the positions of these snapshots if all are unfinished and lower than the new one, and else none."""
    positions = []
    for old in earlier:
        if old.place.position is None or new.place.position is None:
            return []
        if not old.is_unfinished or old.place.position > new.place.position:
            return []
        positions.append(old.place.position)
    return positions


def _identity(source: str | None, place: Place) -> tuple[Any, ...]:
    """A start that is sent twice at one position is no new snapshot. Without a position, each start may be one."""
    return (source, place) if place.position is None else (source, place.position)


def _place_of(record: dict[str, Any]) -> Place:
    return Place(*(record[name] for name in Place._fields))


def _first_of_each_kind(records: pa.Table) -> pa.Table:
    """Returns those of the sorted records that can tell something new, which are a few of each batch."""
    is_streamed = pc.equal(records["mark"], pa.scalar(Mark.STREAMED.value, pa.int32()))
    is_start = pc.is_in(records["mark"], pa.array(STARTS, pa.int32()))
    row_numbers = pa.arange(0, len(records))
    nothing = pa.scalar(None, pa.int64())
    kinds = pa.table(
        {
            "row": row_numbers,
            "partition": records["partition"],
            "source": records["source"],
            "mark": records["mark"],
            "snapshot": pc.if_else(is_streamed, nothing, records["position"]),
            "start": pc.if_else(is_start, row_numbers, nothing),
        }
    )
    firsts = kinds.group_by(kinds.column_names[1:], use_threads=False).aggregate([("row", "min")])
    first_rows = firsts["row_min"].filter(firsts["mark"].is_valid())
    return records.take(first_rows.sort())
