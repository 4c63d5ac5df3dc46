"""What decides whether a row stays in a table, and the rules for that.

Within a partition, the offset says which record is later. Between partitions, the records' times do.
After a restore, a stored row and a new record can have the same offset. The row must then come first in the facts.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from .differences import Differences

FACTS: Final = pa.schema(
    {
        "key": pa.large_binary(),  # its id, from keys.py
        "partition": pa.int32(),
        "offset": pa.int64(),
        "time_ms": pa.int64(),
        "source": pa.string(),  # the table that an event of Debezium is about, from `source_names`
        "lsn": pa.int64(),  # its position in PostgreSQL's log, if the record has one
        "binlog": pa.int64(),  # that in the log of MySQL or MariaDB, from `binlog_positions`
        "server_id": pa.int64(),  # the server of those two that made the change. Snapshots have none.
        "mark": pa.int32(),  # a `Mark`, for each event of Debezium
        "is_delete": pa.bool_(),
        "is_truncate": pa.bool_(),
        "has_new_key": pa.bool_(),  # a delete whose row lives on under another key
        "old_key": pa.large_binary(),  # for the record that creates the row again: the id of the key that it had
    }
)
_OVERWRITTEN: Final = (
    "%d rows of %s still had their key when a row was moved to it. One of them is from partition %d, offset %d. If the "
    "table's replica identity is another index than its primary key, deleted rows stay in the copy, so set REPLICA "
    "IDENTITY DEFAULT. If its primary key is deferrable, rows may be missing, so make it immediate"
)
_DOUBTFUL: Final = (
    "a TRUNCATE may have removed %d rows of %s, but it is not certain that they are from the truncated table, or that "
    "they came first. One of them is from partition %d, offset %d"
)
_SEPARATOR: Final = "/"
_BYTES_OF_BINLOG_MAX: Final = 1 << 32


class Mark(IntEnum):
    """What `source.snapshot` says about an event. Tables store the numbers, so they must not change."""

    FIRST = 0
    FIRST_IN_DATA_COLLECTION = 1
    TRUE = 2
    LAST_IN_DATA_COLLECTION = 3
    LAST = 4
    STREAMED = 5
    """Any other value. An incremental snapshot runs while the connector streams."""


_MARK_TEXTS: Final = pa.array([mark.name.lower() for mark in Mark])


def marks_of(texts: pa.Array) -> pa.Array:
    """Returns the `Mark` for each value of `source.snapshot`."""
    return pc.index_in(texts, _MARK_TEXTS).fill_null(int(Mark.STREAMED))


def source_names(server: pa.Array, database: pa.Array, schema: pa.Array, table: pa.Array) -> pa.Array:
    """Returns names such as "shop/sales/public/orders", or null for an event that has none of the parts."""
    names = pc.binary_join_element_wise(server, database, schema, table, _SEPARATOR, null_handling="replace")
    return pc.if_else(pc.equal(names, 3 * _SEPARATOR), None, names)


def server_of(source: str | None) -> str:
    """Returns the first part of a source's name, which is the `topic.prefix` of its connector."""
    return (source or "").partition(_SEPARATOR)[0]


def binlog_positions(files: pa.Array, positions: pa.Array) -> pa.Array:
    """Returns one rising number for a file such as "binlog.000002" and a position in it.

    `source.row` is left out, because a truncate has that of the change before it.
    """
    if files.null_count == len(files):
        return pa.nulls(len(files), pa.int64())
    encoded = files.dictionary_encode()
    numbers = pc.struct_field(pc.extract_regex(encoded.dictionary, r"\.(?P<number>\d{1,9})$"), "number")
    file_starts = pc.multiply(numbers.cast(pa.int64()), _BYTES_OF_BINLOG_MAX)
    return pc.add(file_starts.take(encoded.indices), positions)


def new_facts(count: int, **columns: Any) -> pa.Table:
    """Returns a table with the schema `FACTS`. Columns that are not given are false or null."""
    arrays = []
    for field in FACTS:
        values = columns.get(field.name, pa.nulls(count, field.type))
        if field.name == "time_ms" and pa.types.is_timestamp(values.type):
            values = values.cast(pa.timestamp("ms", "UTC"), safe=False)
        values = values.cast(field.type)
        arrays.append(values.fill_null(False) if field.type == pa.bool_() else values)
    facts = pa.table(arrays, FACTS)
    return facts.set_column(FACTS.get_field_index("time_ms"), "time_ms", facts["time_ms"].fill_null(0))


def offset_for_each(partitions: pa.Array, offsets: Mapping[int, int]) -> pa.Array:
    """Returns the offset of each of these partitions, or null if it has none."""
    indexes = pc.index_in(partitions, pa.array(offsets.keys(), pa.int32()))
    return pa.array(offsets.values(), pa.int64()).take(indexes)


def last_in_each_partition(facts: pa.Table) -> pa.Array:
    """Returns the numbers of the rows that are the last of their key in their partition."""
    return _last(facts, ["key", "partition"], order=["offset"])


def last_of_each_key(facts: pa.Table) -> pa.Array:
    """Returns the numbers of the rows that are the last of their key, in rising order."""
    candidates = last_in_each_partition(facts)
    compared = facts.select(["key", "time_ms", "partition"]).take(candidates)
    return candidates.take(_last(compared, ["key"], order=["time_ms", "partition"]))


def _last(facts: pa.Table, group: list[str], order: list[str]) -> pa.Array:
    row_numbers = pc.sort_indices(facts, [(name, "ascending") for name in order]).cast(pa.int64())
    ordered = facts.select(group).take(row_numbers).append_column("rank", pa.arange(0, len(facts)))
    keyed = ordered.filter(ordered["key"].is_valid())
    last_ranks = keyed.group_by(group, use_threads=False).aggregate([("rank", "max")])["rank_max"]
    return row_numbers.take(last_ranks.combine_chunks()).sort()


def is_truncated(facts: pa.Table, truncates: pa.Table) -> pa.Array:
    """Returns true for each row that came before one of these truncates, and from the same table of the same server."""
    is_removed = pa.chunked_array([pa.repeat(False, len(facts))])
    for last_first in _by_partition(truncates):
        own = last_first.take(pc.index_in(facts["source"], last_first["source"]))
        is_removed = pc.or_(is_removed, _is_before(facts, own))
    return is_removed.combine_chunks()


def _by_partition(truncates: pa.Table) -> list[pa.Table]:
    """Returns the truncates of each partition, beginning with the last."""
    order = truncates.select(["source", "partition", "offset", "time_ms", "lsn", "binlog", "server_id"])
    last_first = order.sort_by([("offset", "descending")])
    partitions = last_first["partition"]
    return [last_first.filter(pc.equal(partitions, partition)) for partition in pc.unique(partitions)]


def _is_before(facts: pa.Table, truncates: pa.Table) -> pa.ChunkedArray:
    """Compares each row with the truncate that has its number. The result is false where that is null.

    A failover of MySQL renumbers the files of its log, and not always with another `server_id`. So its position only
    decides within a millisecond, and nothing is removed if it contradicts the time.
    """
    is_other_server = pc.not_equal(facts["server_id"], truncates["server_id"]).fill_null(False)
    is_lower = pc.and_not(pc.less(facts["binlog"], truncates["binlog"]).fill_null(False), is_other_server)
    has_same_time = pc.equal(facts["time_ms"], truncates["time_ms"])
    is_older = pc.and_not(pc.less(facts["time_ms"], truncates["time_ms"]), _is_contradictory(facts, truncates))
    between_partitions = pc.coalesce(
        pc.less(facts["lsn"], truncates["lsn"]), pc.if_else(has_same_time, is_lower, is_older)
    )
    within_partition = pc.less_equal(facts["offset"], truncates["offset"])
    is_in_partition = pc.equal(facts["partition"], truncates["partition"])
    return pc.if_else(is_in_partition, within_partition, between_partitions).fill_null(False)


def _is_contradictory(facts: pa.Table, truncates: pa.Table) -> pa.ChunkedArray:
    """Returns true where the times and the log of one MySQL server give opposite orders between two partitions."""
    by_time = pc.sign(pc.subtract(facts["time_ms"], truncates["time_ms"]))
    by_log = pc.sign(pc.subtract(facts["binlog"], truncates["binlog"]))
    are_opposite = pc.less(pc.multiply(by_time, by_log), 0)
    is_same_server = pc.equal(facts["server_id"], truncates["server_id"])
    is_other_partition = pc.not_equal(facts["partition"], truncates["partition"])
    return pc.and_(are_opposite, pc.and_(is_same_server, is_other_partition)).fill_null(False)


def check_truncates(facts: pa.Table, kept: pa.Array, name: str, differences: Differences) -> None:
    """Reports those of the `kept` rows that stay only because it is not certain that a truncate has removed them.

    The rows that earlier versions of the sink stored have no source. And MySQL spells a truncated table as the
    statement did, which can be in another case if the server ignores that.
    """
    truncates = facts.filter(facts["is_truncate"])
    if not len(truncates):
        return
    rows = facts.take(kept)
    is_doubtful = pa.chunked_array([pa.repeat(False, len(rows))])
    for last_first in _by_partition(truncates):
        sources = last_first["source"]
        alike = pc.index_in(pc.utf8_lower(rows["source"]), pc.utf8_lower(sources))
        last_of_any = pc.if_else(rows["source"].is_null(), pa.scalar(0, pa.int32()), None)
        last_without_source = pc.index_in(pa.scalar(None, pa.string()), sources)
        suspects = last_first.take(pc.coalesce(last_of_any, alike, last_without_source))
        is_doubtful = pc.or_(is_doubtful, pc.or_(_is_before(rows, suspects), _is_contradictory(rows, suspects)))
    differences.report(_problem_of(rows.filter(is_doubtful), _DOUBTFUL, name))


def surviving(facts: pa.Table) -> pa.Array:
    """Returns the numbers of the rows that a table has after all of these changes, in rising order."""
    last_rows = last_of_each_key(facts)
    last = facts.take(last_rows)
    is_gone = pc.or_(last["is_delete"].combine_chunks(), is_truncated(last, facts.filter(facts["is_truncate"])))
    return last_rows.filter(pc.invert(is_gone))


def overwritten(facts: pa.Table) -> pa.Table:
    """Returns the facts of the rows whose next record gives their key to another row.

    With a deferrable key, `SET id = id + 1` does that. The delete that is meant for the first row then ends the second.
    With another index as the replica identity, Debezium lacks the old key, and takes an update for a move from key 0.
    """
    new_keys = facts["key"].filter(facts["old_key"].is_valid()).drop_null()
    if not len(new_keys):
        return facts.schema.empty_table()
    order = [(name, "ascending") for name in ("key", "partition", "offset")]
    history = facts.filter(pc.is_in(facts["key"], new_keys)).sort_by(order)
    earlier = history[:-1]
    later = history[1:]
    has_same_key = pc.and_(pc.equal(earlier["key"], later["key"]), pc.equal(earlier["partition"], later["partition"]))
    is_taken = pc.and_(has_same_key, pc.and_not(later["old_key"].is_valid(), earlier["is_delete"]))
    is_repeated = pc.less_equal(positions_of(later), positions_of(earlier)).fill_null(False)  # as after a crash
    return earlier.filter(pc.and_not(is_taken, is_repeated))


def check_overwritten(rows: pa.Table, facts: pa.Table, name: str, differences: Differences) -> None:
    """Reports the result of `overwritten`, except for the rows that a truncate among `facts` has removed anyway.

    Without positions in the database's log, the same change may only have been sent twice.
    """
    if len(rows):
        rows = rows.filter(pc.invert(is_truncated(rows, facts.filter(facts["is_truncate"]))))
        differences.report(_problem_of(rows, _OVERWRITTEN, name), is_certain=positions_of(rows).null_count < len(rows))


def positions_of(facts: pa.Table) -> pa.ChunkedArray:
    """Returns the position of each event in its database's log, or null."""
    return pc.coalesce(facts["lsn"], facts["binlog"])


def _problem_of(rows: pa.Table, text: str, name: str) -> str | None:
    if not len(rows):
        return None
    (first,) = rows[:1].to_pylist()
    return text % (len(rows), name, first["partition"], first["offset"])
