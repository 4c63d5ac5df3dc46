"""Which offsets are committed, by the log of __consumer_offsets alone (T33): of each partition of a group, the last
record that counts. It is the order of the records that decides, and not that of the markers. Pure.
"""

from collections.abc import Iterable

from klamm.broker.groups.records import (
    OFFSET_KEY_VERSIONS,
    OffsetKey,
    OffsetValue,
    key_version,
    parse_offset_key,
    parse_offset_value,
)
from simulator.oracles.transactions.log_view import Fate, FatedRecord


def by_metadata(records: Iterable[FatedRecord]) -> dict[str, list[FatedRecord]]:
    """The offsets that were committed with each metadata, in whatever transaction."""
    found: dict[str, list[FatedRecord]] = {}
    for record in records:
        if record.key is not None and record.value is not None and key_version(record.key) in OFFSET_KEY_VERSIONS:
            found.setdefault(parse_offset_value(record.value).metadata, []).append(record)
    return found


def committed_offsets(records: Iterable[FatedRecord]) -> dict[OffsetKey, OffsetValue]:
    """Every committed offset. A transaction that is still open does not count."""
    found: dict[OffsetKey, OffsetValue] = {}
    for record in records:
        if (
            record.key is None
            or key_version(record.key) not in OFFSET_KEY_VERSIONS
            or record.fate is not Fate.COMMITTED
        ):
            continue
        key = parse_offset_key(record.key)
        found.pop(key, None)
        if record.value is not None:
            found[key] = parse_offset_value(record.value)
    return found
