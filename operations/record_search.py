"""The rules by which `klamm consume` and the console find records. Their callers read and decode the records."""

import os
from collections.abc import Hashable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from ..base.exact_json import parse_json
from ..client.process import without_collector
from ..client.structs import ConsumerRecord
from .comparison import Undecided, Verdict
from .field_filter import Condition

NOT_JSON: Final = Undecided("its value is not JSON")
_SEPARATOR: Final = int.from_bytes(os.urandom(7), "big")
"""Stands between values that are parsed together. It is random, so that no record can pass for two."""


def is_key(wanted: str, data: bytes | None, decoded: str | None) -> bool:
    """Returns True if a key is exactly what a user has typed.

    :param decoded: the key's JSON, if it has a schema. Then 12345 is both the number and the string.
    """
    if data == wanted.encode(errors="surrogateescape"):
        return True
    if decoded is None:
        return False
    key = _parsed(decoded)
    return key is not NOT_JSON and key in (wanted, _parsed(wanted))


class FilterReport:
    """What a search has learned about its filter, so that a mistake in it does not look like a lack of matches."""

    def __init__(self) -> None:
        self.first_mismatch = ""
        self._is_found: dict[str, bool] = {}

    def note_field(self, field: str, *, is_found: bool) -> None:
        self._is_found[field] = is_found or self._is_found.get(field, False)

    def missing_fields(self) -> list[str]:
        """Returns a sentence for each field that no record had. There are none if no record was JSON."""
        missing = (field for field, is_found in self._is_found.items() if not is_found)
        return [f"None of the searched records has the field {field!r}." for field in missing]

    def notes(self) -> list[str]:
        """Returns all that the user should know, as sentences."""
        mismatches = [f"Some records could not be compared: {self.first_mismatch}."] if self.first_mismatch else []
        return [*mismatches, *self.missing_fields()]


def fit_conditions(
    conditions: Sequence[Condition], values: Sequence[bytes | None], report: FilterReport
) -> list[Verdict]:
    """Returns for each value whether it meets all conditions. No tombstone meets them.

    The verdict is `NOT_JSON`, or another `Undecided` if a field cannot be compared and no condition rules it out.
    """
    texts = [b"null" if value is None else value for value in values]
    return without_collector(partial(_verdicts, conditions, texts, report))


def _verdicts(conditions: Sequence[Condition], values: list[bytes], report: FilterReport) -> list[Verdict]:
    verdicts: list[Verdict] = [False] * len(values)
    documents = _parsed_together(values)
    if documents is None:
        documents = list(map(_parsed, values))
        verdicts = [NOT_JSON if document is NOT_JSON else False for document in documents]
    outcomes = [condition.test(documents) for condition in conditions]
    if any(document is not NOT_JSON for document in documents):
        for condition, outcome in zip(conditions, outcomes, strict=True):
            report.note_field(condition.field, is_found=outcome.has_field)
    candidates = set.intersection(*(outcome.fitting.union(outcome.mismatches) for outcome in outcomes))
    for place in candidates:
        verdicts[place] = True
    for outcome in outcomes:
        for place in sorted(candidates.intersection(outcome.mismatches)):
            verdicts[place] = Undecided(outcome.mismatches[place])
            report.first_mismatch = report.first_mismatch or outcome.mismatches[place]
    return verdicts


def _parsed_together(values: list[bytes]) -> list[Any] | None:
    """Parses the values as one list, which is several times faster. Returns None if one of them is not JSON."""
    items = _parsed(b"[%b]" % (b",%d," % _SEPARATOR).join(values))
    if items is NOT_JSON or len(items) % 2 == 0 or items[1::2] != [_SEPARATOR] * (len(values) - 1):
        return None
    return list(items[::2])


def _parsed(data: str | bytes) -> Any:
    with suppress(ValueError):
        return parse_json(data)
    return NOT_JSON


class LatestRecords:
    """Keeps the last record of each key, by the rules of `scan(latest=True)`.

    Within a partition, the offset says which record is later. Between partitions, the timestamps do. A record without
    a key replaces no other.
    """

    def __init__(self) -> None:
        self._last_in_partition: dict[tuple[str, int, Hashable], ConsumerRecord] = {}

    def add(self, records: Iterable[ConsumerRecord], keys: Iterable[str | bytes | None]) -> None:
        """Takes the records of each partition in order, with their keys, which are decoded if they have a schema."""
        for record, key in zip(records, keys, strict=True):
            identity = (record.partition, record.offset) if key is None else key
            self._last_in_partition[record.topic, record.partition, identity] = record

    def surviving(self) -> list[ConsumerRecord]:
        """Returns the last records that are no tombstones, in the order of partitions and offsets."""
        last: dict[tuple[str, Hashable], ConsumerRecord] = {}
        for (topic, partition, identity), record in self._last_in_partition.items():
            rival = last.get((topic, identity))
            if rival is None or (rival.timestamp, rival.partition) < (record.timestamp, partition):
                last[topic, identity] = record
        kept = [record for record in last.values() if record.value is not None]
        return sorted(kept, key=lambda record: (record.topic, record.partition, record.offset))
