"""The options --key, --where and --latest of `klamm consume`."""

import sys
from collections import Counter
from collections.abc import Sequence
from itertools import compress
from typing import Final

from ..client.structs import ConsumerRecord
from ..operations.comparison import Undecided
from ..operations.field_filter import Condition
from ..operations.record_search import NOT_JSON, FilterReport, LatestRecords, fit_conditions, is_key
from ..schemas.record_decoder import Content
from ..schemas.wire_format import Part, unframe
from .record_decoding import Decoding
from .terminal.output import say

_NO_REGISTRY: Final = "seems to name a schema, but no registry is used; see --registry-url"


class Selection:
    """Picks the records that have a key and meet conditions, and tells the user about those that it cannot search."""

    def __init__(self, decoding: Decoding, key: str | None, conditions: Sequence[Condition]) -> None:
        self._decoding = decoding
        self._key = key
        self._conditions = conditions
        self._report = FilterReport()
        self._left_out = Counter[str]()  # by what they could not be: "searched" or "compared"

    @property
    def takes_all(self) -> bool:
        return self._key is None and not self._conditions

    def select(self, records: list[ConsumerRecord]) -> list[ConsumerRecord]:
        """Returns the records that have the key and meet the conditions."""
        return self.meeting_conditions(self._with_key(records))

    def add_to(self, latest: LatestRecords, records: list[ConsumerRecord]) -> None:
        """Adds the records that have the key. The conditions must wait, or an outdated record could be the last."""
        records = self._with_key(records)
        keys = [record.key for record in records]
        for place, content in self._decoding.contents(records, "key").items():
            keys[place] = content.text or keys[place]  # the bytes differ between versions of the schema
        latest.add(records, keys)

    def meeting_conditions(self, records: list[ConsumerRecord]) -> list[ConsumerRecord]:
        """Returns the records whose values meet the conditions."""
        if not self._conditions:
            return records
        values = [record.value for record in records]
        contents = self._decoding.contents(records, "value")
        for place, content in contents.items():
            if not content.problem:
                values[place] = content.text.encode(errors="backslashreplace")
        verdicts = fit_conditions(self._conditions, values, self._report)
        if Undecided in set(map(type, verdicts)):
            for place, verdict in enumerate(verdicts):
                if verdict is NOT_JSON:
                    reason = _why_not_decoded(records[place], "value", contents.get(place))
                    self._leave_out(records[place], "searched", f"its value {reason}" if reason else NOT_JSON.reason)
                elif isinstance(verdict, Undecided):
                    self._leave_out(records[place], "compared", verdict.reason)
        return list(compress(records, verdicts))

    def report_unsearched(self) -> None:
        """Says how many records were left out, and which fields none had. The first record was reported at once."""
        for verb, count in self._left_out.items():
            if count > 1:
                say(f"klamm: {count:,} records in all could not be {verb}.", sys.stderr)
        for sentence in self._report.missing_fields():
            say(f"klamm: {sentence}", sys.stderr)

    def _with_key(self, records: list[ConsumerRecord]) -> list[ConsumerRecord]:
        if self._key is None:
            return records
        contents = self._decoding.contents(records, "key")
        matches = []
        for place, record in enumerate(records):
            content = contents.get(place)
            if is_key(self._key, record.key, None if content is None or content.problem else content.text):
                matches.append(record)
            elif reason := _why_not_decoded(record, "key", content):
                self._leave_out(record, "searched", f"its key {reason}")
        return matches

    def _leave_out(self, record: ConsumerRecord, verb: str, reason: str) -> None:
        if not self._left_out[verb]:
            place = f"{record.topic}-{record.partition}, offset {record.offset}"
            say(f"klamm: {place}: the record could not be {verb}, because {reason}", sys.stderr)
        self._left_out[verb] += 1


def _why_not_decoded(record: ConsumerRecord, part: Part, content: Content | None) -> str:
    """Returns "" if the key or value was decoded, or names no schema."""
    if content is None:
        return "" if unframe(getattr(record, part), record.headers, part) is None else _NO_REGISTRY
    return content.problem and f"cannot be decoded with schema {content.schema_id}: {content.problem}"
