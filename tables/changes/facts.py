"""What decides whether a row stays in a table, and the rules for that.

Within a partition, the offset says which record is later. Between partitions, the records' times do.
After a restore, a stored row and a new record can have the same offset. The row must then come first in the facts.
"""

from __future__ import annotations

import logging
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

FACTS: Final = pa.schema(
    {
        "key": pa.large_binary(),  # its id, from keys.py
        "partition": pa.int32(),
        "offset": pa.int64(),
        "time_ms": pa.int64(),
        "lsn": pa.int64(),  # its position in PostgreSQL's log, if the record has one
        "is_delete": pa.bool_(),
        "is_truncate": pa.bool_(),
        "begins_snapshot": pa.bool_(),  # the first row of its table in one of Debezium's snapshots
        "has_new_key": pa.bool_(),  # a delete whose row lives on under another key
        "old_key": pa.large_binary(),  # for the record that creates the row again: the id of the key that it had
    }
)
_OVERWRITTEN_ADVICE: Final = (
    "%d rows of %s may be missing, because another row took their key while they still had it, as a deferrable primary "
    "key allows. One of them is from partition %d, offset %d. Take a new snapshot."
)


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


def last_in_each_partition(facts: pa.Table) -> pa.Array:
    """Returns the numbers of the rows that are the last of their key in their partition."""
    return _last(facts, ["key", "partition"], order=["offset"])


def last_of_each_key(facts: pa.Table) -> pa.Array:
    """Returns the numbers of the rows that are the last of their key, in rising order."""
    candidates = last_in_each_partition(facts)
    return candidates.take(_last(facts.take(candidates), ["key"], order=["time_ms", "partition"]))


def _last(facts: pa.Table, group: list[str], order: list[str]) -> pa.Array:
    row_numbers = pc.sort_indices(facts, [(name, "ascending") for name in order]).cast(pa.int64())
    ordered = facts.select(group).take(row_numbers).append_column("rank", pa.arange(0, len(facts)))
    keyed = ordered.filter(ordered["key"].is_valid())
    last_ranks = keyed.group_by(group, use_threads=False).aggregate([("rank", "max")])["rank_max"]
    return row_numbers.take(last_ranks.combine_chunks()).sort()


def is_truncated(facts: pa.Table, truncates: pa.Table) -> pa.Array:
    """Returns true for each row that came before one of these truncates."""
    is_removed = pa.chunked_array([pa.repeat(False, len(facts))])
    last_truncates = {truncate["partition"]: truncate for truncate in truncates.sort_by("offset").to_pylist()}
    for partition, truncate in last_truncates.items():
        is_lower = pc.less(facts["lsn"], pa.scalar(truncate["lsn"], pa.int64()))
        is_older = pc.coalesce(is_lower, pc.less(facts["time_ms"], truncate["time_ms"]))
        is_in_partition = pc.equal(facts["partition"], partition)
        is_earlier = pc.if_else(is_in_partition, pc.less_equal(facts["offset"], truncate["offset"]), is_older)
        is_removed = pc.or_(is_removed, is_earlier)
    return is_removed.combine_chunks()


def surviving(facts: pa.Table) -> pa.Array:
    """Returns the numbers of the rows that a table has after all of these changes, in rising order."""
    last_rows = last_of_each_key(facts)
    last = facts.take(last_rows)
    is_gone = pc.or_(last["is_delete"].combine_chunks(), is_truncated(last, facts.filter(facts["is_truncate"])))
    return last_rows.filter(pc.invert(is_gone))


def overwritten(facts: pa.Table) -> pa.Table:
    """Returns the facts of the rows whose next record gives their key to another row.

    With a deferrable key, `SET id = id + 1` does that. The delete that is meant for the first row then ends the second.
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
    is_repeated = pc.less_equal(later["lsn"], earlier["lsn"]).fill_null(False)  # as after a crash of Debezium
    return earlier.filter(pc.and_not(is_taken, is_repeated))


def warn_of_overwritten(rows: pa.Table, facts: pa.Table, name: str) -> None:
    """Warns of the result of `overwritten`, except for the rows that a truncate among `facts` has removed anyway."""
    if len(rows):
        rows = rows.filter(pc.invert(is_truncated(rows, facts.filter(facts["is_truncate"]))))
    if len(rows):
        (first,) = rows[:1].to_pylist()
        logging.getLogger(__name__).warning(_OVERWRITTEN_ADVICE, len(rows), name, first["partition"], first["offset"])
