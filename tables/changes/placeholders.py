"""Replaces Debezium's placeholders with the values that they stand for.

PostgreSQL stores large values apart (TOAST), and leaves them out of its log if an update does not change them. Debezium
then sends a placeholder, which means "as in the record before".
"""

import base64
import hashlib
import heapq
import json
import logging
import re
import uuid
from collections import Counter, defaultdict
from itertools import pairwise
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from ..formats.casts import family

_LOST_ADVICE: Final = (
    "%d large values of %r in %s are null, because the records that had them are gone, or had another name or type "
    "for that column. A new snapshot repairs them. "
    "With its ReselectColumnsPostProcessor, Debezium sends them with each update."
)
_TEXT: Final = "__debezium_unavailable_value"
_BYTES: Final = _TEXT.encode()
_UUID: Final = uuid.UUID(bytes=hashlib.md5(_BYTES, usedforsecurity=False).digest(), version=3)
_TEXTS: Final = [_TEXT, base64.b64encode(_BYTES).decode(), f'{{"{_TEXT}":"{_TEXT}"}}']
"""For text, for bytes in JSON without schemas, and for hstore."""


def may_have_placeholders(arrow_type: pa.DataType) -> bool:
    """Returns True for the types of the values that can be large."""
    return family(arrow_type) in ("string", "binary", "list", "map")


def placeholders_in(rows: pa.Table, names: list[str]) -> dict[str, pa.Array]:
    """Returns which values are placeholders, for each of the named columns that has any."""
    masks = {name: _is_placeholder(rows[name]) for name in names if may_have_placeholders(rows[name].type)}
    return {name: mask for name, mask in masks.items() if mask.true_count}


def has_placeholder_in_json(texts: pa.Array) -> pa.Array:
    """Returns true for each compact JSON text that has a placeholder at any depth."""
    forms = (json.dumps(form, separators=(",", ":")) for form in (*_TEXTS, str(_UUID), list(_BYTES)))
    return pc.match_substring_regex(texts, "|".join(map(re.escape, forms)))


def _is_placeholder(column: pa.ChunkedArray) -> pa.Array:
    masks = [_chunk_is_placeholder(chunk).fill_null(False) for chunk in column.chunks]
    return pa.chunked_array(masks, pa.bool_()).combine_chunks()


def _chunk_is_placeholder(values: pa.Array) -> pa.Array:
    kind = family(values.type)
    if kind == "string":
        return _is_one_of(values, _TEXTS)
    if kind == "binary":
        return _is_one_of(values, [_BYTES])
    if kind == "map":
        pairs = values.cast(pa.list_(values.type.field(0)))
        return _are_lists_of_one(pairs, lambda entries: entries.field(0))
    if values.type.value_type == pa.date32():  # Debezium treats the days as integers
        values = values.view(pa.list_(pa.int32()))
    if family(values.type.value_type) == "number":
        candidates = pc.if_else(pc.equal(values.value_lengths(), len(_BYTES)), values, None)
        return pa.array([items == list(_BYTES) for items in candidates.to_pylist()], pa.bool_())
    return _are_lists_of_one(values, lambda items: items)


def _is_one_of(values: pa.Array, candidates: list[Any]) -> pa.Array:
    is_equal = pa.repeat(False, len(values))
    for candidate in candidates:
        is_equal = pc.or_(is_equal, pc.equal(values, candidate))
    return is_equal


def _are_lists_of_one(lists: pa.Array, text_of: Any) -> pa.Array:
    """Returns true for each list whose only item is a placeholder."""
    single = pc.if_else(pc.equal(lists.value_lengths(), 1), lists, None)
    items = text_of(single.flatten())
    if family(items.type) not in ("string", "binary"):
        return pa.repeat(False, len(lists))
    is_match = _is_one_of(items.cast(pa.large_binary()), [*map(str.encode, _TEXTS), str(_UUID).encode()])
    return pc.is_in(pa.arange(0, len(lists)), pc.indices_nonzero(single.is_valid()).cast(pa.int64()).filter(is_match))


def filled(
    rows: pa.Table, facts: pa.Table, missing: dict[str, pa.Array], kept: pa.Array
) -> tuple[pa.Table, Counter[str]]:
    """Returns the rows with the values that are missing, and for each column how many of them are lost, and so null.

    :param facts: those of the rows, which must include the earlier records of their keys and of their old keys
    :param missing: which values are missing, by column
    :param kept: the numbers of the rows whose lost values count
    """
    all_rows = pa.arange(0, len(rows))
    earlier = pa.array(_earlier_rows(facts), pa.int64())
    lost_counts: Counter[str] = Counter()
    for name, is_missing in missing.items():
        origins = pc.if_else(is_missing, earlier, all_rows)
        for _ in range(len(rows).bit_length()):  # each round doubles how far back an origin can be
            origins = origins.take(origins)
        is_lost = is_missing.take(origins).fill_null(True)
        values = rows[name].take(pc.if_else(is_lost, None, origins))
        rows = rows.set_column(rows.schema.get_field_index(name), rows.field(name), values)
        # A placeholder never stands for null. The earlier row has that if the column was renamed since.
        is_null = pc.and_(is_missing, values.is_null().combine_chunks())
        if lost_count := is_null.take(kept).true_count:
            lost_counts[name] = lost_count
    return rows, lost_counts


def warn_of_lost(lost_counts: Counter[str], name: str) -> None:
    """Warns of the values that `filled` has not found for the topic or table of this name."""
    for column, count in lost_counts.items():
        logging.getLogger(__name__).warning(_LOST_ADVICE, count, column, name)


def _earlier_rows(facts: pa.Table) -> list[int | None]:
    """Returns for each row the number of the row that has its values as they were before, if there is one."""
    changes = facts.append_column("row", pa.arange(0, len(facts))).sort_by("offset").to_pylist()
    by_partition: dict[bytes, dict[int, list[Any]]] = defaultdict(lambda: defaultdict(list))
    for change in changes:
        by_partition[change["key"]][change["partition"]].append(change)
    histories = {
        key: list(heapq.merge(*partitions.values(), key=lambda change: (change["time_ms"], change["partition"])))
        for key, partitions in by_partition.items()
    }

    earlier: list[int | None] = [None] * len(facts)
    for history in histories.values():
        last_move = None
        for before, change in pairwise(history):
            if before["has_new_key"] and before["lsn"] is not None:
                last_move = before
            if not before["is_delete"]:
                earlier[change["row"]] = before["row"]
            elif last_move and change["lsn"] is not None and change["lsn"] <= last_move["lsn"]:
                # After a crash, Debezium repeats events, also for a row that has got another key since.
                earlier[change["row"]] = last_move["row"]
    for change in changes:
        if change["old_key"] is not None:
            earlier[change["row"]] = _last_under_old_key(change, histories.get(change["old_key"], []))
    return earlier


def _last_under_old_key(create: dict[str, Any], history: list[dict[str, Any]]) -> int | None:
    """Returns the row that has the values from before a change of key. That is its delete, if it has come."""

    def is_before(change: dict[str, Any]) -> bool:
        if change["partition"] == create["partition"]:
            return bool(change["offset"] < create["offset"])
        return bool(change["time_ms"] <= create["time_ms"])

    deletes = {(change["partition"], change["offset"]): change for change in history if change["has_new_key"]}
    # A tombstone that follows its delete has the same header, but no values.
    moves = [change for (partition, offset), change in deletes.items() if (partition, offset - 1) not in deletes]
    candidates = (
        [move for move in moves if create["lsn"] is not None and move["lsn"] == create["lsn"]]
        or list(filter(is_before, moves))
        or [change for change in history if is_before(change) and not change["is_delete"]]
    )
    return int(candidates[-1]["row"]) if candidates else None
