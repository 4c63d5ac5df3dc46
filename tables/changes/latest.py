"""The rows that a table has after a range of changes, for `scan(latest=True)`."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from ...proto.errors import OffsetOutOfRangeError
from ..column_warnings import ColumnWarnings
from ..decoding import OnError
from .deleted_start import DeletedStart
from .differences import Differences
from .facts import FACTS, check_overwritten, check_truncates, last_in_each_partition, overwritten, surviving
from .history import Layout, check_changes, history_of
from .key_fields import changed_key_problem
from .placeholders import filled, warn_of_lost
from .reader import ChangeReader
from .snapshots import Snapshots, is_left_behind

type Records = Callable[[], Iterator[pa.RecordBatch]]
"""Reads undecoded records, again at each call."""


class Latest:
    """Finds the last record of each key. It holds all keys, and the rows that have placeholders with their past.

    :param read_all: reads the whole range. It is called a second time if a last record has a placeholder.
    :param ends: the end offsets of all partitions of the topic, also of those that are not in the range
    :param log_starts: the first offsets of the partitions, if the range begins with their oldest records
    :raises DifferenceError: some rows would differ from the database, and `accept_differences` is False
    :raises OffsetOutOfRangeError: the start of that table's snapshot was deleted
    """

    def __init__(
        self,
        reader: ChangeReader,
        read_all: Records,
        ends: Mapping[int, int],
        log_starts: Mapping[int, int],
        *,
        accept_differences: bool = False,
    ) -> None:
        self._reader = reader
        self._warnings = ColumnWarnings(reader.decoder.topic)
        self._differences = Differences(self._warnings, are_accepted=accept_differences)
        self._layouts: list[Layout] = []
        self._key_fields: list[str] = []
        self._old_keys: dict[bytes, set[bytes]] = defaultdict(set)
        self._snapshots = Snapshots()
        self._deleted_start = DeletedStart(reader.decoder.topic, log_starts)
        facts = self._last_facts(read_all)
        if reader.has_envelopes and (problem := self._deleted_start.problem()):
            raise OffsetOutOfRangeError(f'{problem}, or ask only for recent changes, as with offset="@-1d:end"')
        last = self._surviving_facts(facts, ends)
        check_changes(history_of(self._layouts), last, reader.is_selected, self._differences)
        offset_lists = last.group_by("partition").aggregate([("offset", "list")])
        self._offsets = {number.as_py(): offsets.values for number, offsets in zip(*offset_lists.columns, strict=True)}
        unfilled = last.filter(last["has_placeholder"])
        self._filled_keys = unfilled["key"].combine_chunks()
        self._filled_rows = self._fill(read_all, unfilled) if len(unfilled) else None

    def _surviving_facts(self, facts: pa.Table, ends: Mapping[int, int]) -> pa.Table:
        kept = surviving(facts)
        check_truncates(facts, kept, self._reader.decoder.topic, self._differences)
        last = facts.take(kept)
        replaced, is_in_doubt = self._snapshots.decide(ends)
        if is_in_doubt:
            self._warnings.warn_of_second_snapshot()
        return last.filter(pc.invert(is_left_behind(last, replaced))) if replaced else last

    def _observe_snapshots(self, rows: pa.Table, facts: pa.Table) -> None:
        problems = rows[f"{self._reader.decoder.prefix}error"]
        good_facts = facts if problems.null_count == len(problems) else facts.filter(problems.is_null())
        self._deleted_start.observe(good_facts)
        if not self._snapshots.observe(good_facts):
            self._warnings.warn_of_second_snapshot()

    def _last_facts(self, read_all: Records) -> pa.Table:
        """Returns the facts of the truncates, and of each key's last record in each partition."""
        kept = FACTS.append(pa.field("has_placeholder", pa.bool_())).empty_table()
        rows_max = 0
        overwritten_rows = []
        for raw in read_all():
            rows, facts, _ = self._reader.read(raw)
            self._check_keys(raw, rows)
            if self._reader.has_envelopes:
                self._observe_snapshots(rows, facts)
            self._layouts += self._reader.layouts(raw, facts)
            has_placeholder = self._reader.has_placeholder(rows)
            for move in facts.filter(pc.and_(facts["old_key"].is_valid(), has_placeholder)).to_pylist():
                self._old_keys[move["key"]].add(move["old_key"])

            kept = pa.concat_tables([kept, facts.append_column("has_placeholder", has_placeholder)])
            if len(kept) > rows_max:
                overwritten_rows.append(overwritten(kept))
                kept = pa.concat_tables([kept.filter(kept["is_truncate"]), kept.take(last_in_each_partition(kept))])
                rows_max = 2 * len(kept)
        overwritten_rows.append(overwritten(kept))
        check_overwritten(pa.concat_tables(overwritten_rows), kept, self._reader.decoder.topic, self._differences)
        return kept

    def _check_keys(self, raw: pa.RecordBatch, rows: pa.Table) -> None:
        """Refuses Debezium's events if their keys have different fields. Other topics may mix keys on purpose."""
        if len(self._key_fields) > 1:  # it has already warned
            return
        self._key_fields = list(dict.fromkeys(self._key_fields + self._reader.key_fields(raw, rows)))
        if len(self._key_fields) > 1:
            problem = changed_key_problem(self._reader.decoder.topic, self._key_fields)
            self._differences.report(problem, is_certain=self._reader.are_from_debezium(raw))

    def _fill(self, read_all: Records, unfilled: pa.Table) -> pa.Table:
        """Returns the rows for these facts, with the values that their placeholders stand for."""
        keys = pa.array(self._with_old_keys(unfilled["key"].to_pylist()), pa.large_binary())
        row_tables = []
        fact_tables = []
        for raw in read_all():
            rows, facts, _ = self._reader.read(raw)
            is_needed = pc.and_(pc.is_in(facts["key"], keys), rows[f"{self._reader.decoder.prefix}error"].is_null())
            row_tables.append(rows.filter(is_needed))
            fact_tables.append(facts.filter(is_needed))
        rows = pa.concat_tables(row_tables)
        facts = pa.concat_tables(fact_tables)

        has_new_key = facts["has_new_key"].combine_chunks()
        missing = {name: pc.or_(mask, has_new_key) for name, mask in self._reader.placeholders_in(rows).items()}
        wanted = pc.index_in(_places(unfilled), _places(facts))
        rows, lost_counts = filled(rows, facts, missing, wanted)
        warn_of_lost(lost_counts, self._reader.decoder.topic)
        return rows.take(wanted).combine_chunks()

    def _with_old_keys(self, keys: list[bytes]) -> list[bytes]:
        """Returns the keys, and all that their rows have had before."""
        known = set(keys)
        while keys:
            old_keys = self._old_keys.get(keys.pop(), set()) - known
            known |= old_keys
            keys += old_keys
        return list(known)

    def rows_in(self, raw: pa.RecordBatch, on_error: OnError) -> pa.Table:
        """Returns the rows of those records that are the last of their key. A record without a key replaces no other.

        :raises InvalidRecordError: one of them is bad, and `on_error` is "raise"
        """
        raw = raw.filter(pc.or_(self._is_last(raw), raw["_key"].is_null()))
        rows, facts, lost_times = self._reader.read(raw, needs_sources=False)
        self._warnings.warn_of_lost_times(lost_times)
        problems = rows[f"{self._reader.decoder.prefix}error"]
        if on_error == "raise" and problems.null_count < len(problems):
            bad_row = pc.index(problems.is_valid(), True).as_py()
            raise self._reader.decoder.error_at(raw, bad_row, problems[bad_row].as_py())
        if self._filled_rows is not None:
            rows = self._with_filled(rows, facts, self._filled_rows)
        return rows.filter(pc.invert(pc.or_(facts["is_delete"], facts["is_truncate"])))

    def _is_last(self, raw: pa.RecordBatch) -> pa.Array:
        is_last = pa.repeat(False, len(raw))
        for partition in pc.unique(raw["_partition"]).to_pylist():
            in_partition = pc.equal(raw["_partition"], partition)
            low, high = pc.min_max(raw["_offset"].filter(in_partition)).values()
            offsets = self._offsets.get(partition, pa.arange(0, 0))
            offsets_in_batch = offsets.filter(pc.and_(pc.greater_equal(offsets, low), pc.less_equal(offsets, high)))
            is_last = pc.or_(is_last, pc.and_(in_partition, pc.is_in(raw["_offset"], offsets_in_batch)))
        return is_last

    def _with_filled(self, rows: pa.Table, facts: pa.Table, filled_rows: pa.Table) -> pa.Table:
        indexes = pc.index_in(facts["key"], self._filled_keys)
        row_numbers = pa.arange(0, len(rows))
        chosen = pc.if_else(indexes.is_valid(), pc.add(row_numbers, len(rows)), row_numbers)
        return pa.concat_tables([rows, filled_rows.take(indexes)]).take(chosen)


def _places(facts: pa.Table) -> pa.Array:
    """Returns the partition and the offset of each row as one value."""
    texts = (facts[name].cast(pa.string()) for name in ("partition", "offset"))
    return pc.binary_join_element_wise(*texts, ":").combine_chunks()
