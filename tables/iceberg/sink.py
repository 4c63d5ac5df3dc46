"""Reads a topic, and commits its records to a table from time to time.

The consumer group only shares out the partitions and shows the lag. Safety comes from `SinkTable.commit`, which refuses
a sink that is out of date. That sink then drops its records, and reads on from the table's offsets.
"""

from __future__ import annotations

import logging
import math
import os
import re
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from itertools import count
from typing import Any, Final, Unpack

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog

from ...client import ConsumerRebalanceListener, TopicPartition
from ...client.operations.reading import partitions_of
from ...proto.copies import earlier_topic_ids
from ...proto.errors import KafkaConfigurationError, KafkaError, OffsetOutOfRangeError
from ...proto.refusals import REFUSED_RESOURCE
from ...schemas.registry_client import RegistryError
from ...schemas.schema import InvalidSchemaError
from ..connection import Connection, ConnectionArguments
from ..decoding import Decoder
from ..source import gaps_in, length_of
from . import SinkError
from .catalog import NAMESPACE, may_pass, open_catalog
from .columns import storable
from .metrics import Progress
from .table import SinkTable

logger = logging.getLogger(__name__)

COMMIT_BYTES: Final = 128 << 20
_POLL_MS: Final = 200
_FEW_ATTEMPTS: Final = 4
_ATTEMPTS_UNTIL_END: Final = 20
_OWN: Final = os.urandom(16).hex()
"""The decoder's prefix. With a known one, a single record with a field such as `_key` would stop the sink for good."""
_NOT_DECODED: Final = "the value is not a JSON object and names no known schema; is the schema registry configured?"


def sink(
    topic: str,
    catalog: str | os.PathLike[str] | Catalog,
    *,
    table: str | None = None,
    upsert: bool | None = None,
    every_s: float = 60,
    until_end: bool = False,
    upkeep: bool = True,
    skip_missing: bool = False,
    schema: Any = None,
    prefix: str = "_",
    timezone: str | None = None,
    metrics: int | str | None = None,
    stop: threading.Event | None = None,
    **arguments: Unpack[ConnectionArguments],
) -> Progress:
    """Copies a topic into an Iceberg table, each record exactly once, and returns what it has done.

    The table has the columns of `scan`, which also describes `schema`, `prefix`, `timezone` and how to connect.

    Example:

        from klamm.tables.iceberg.sink import sink

        progress = sink("orders", "./warehouse", until_end=True)
        print(progress)

    :param catalog: a local folder, or a catalog of pyiceberg
    :param table: NAME or NAMESPACE.NAME. By default it is `default.TOPIC`, with underscores for dots and hyphens.
    :param upsert: keep only the last record of each key, and no deleted key. None: if the topic is compacted.
    :param every_s: the time between commits. It also commits when it holds 128 MB.
    :param until_end: read all partitions without joining the group, and return when the table has all that exists now
    :param upkeep: merge small files, expire old snapshots, and delete unused files
    :param skip_missing: go on with a warning if records were deleted before they were read
    :param metrics: serve metrics at HOST:PORT, or at this port of the loopback interface
    :param stop: when it is set, the sink commits what it has read, and returns
    :raises SinkError: records are missing, the table is from another topic, or it cannot be written
    :raises KafkaError: the topic cannot be read
    """
    if not every_s > 0:
        raise KafkaConfigurationError("the time between commits must be more than 0")
    if not prefix.isidentifier():  # other names change in Parquet files, where they could be those of fields
        raise KafkaConfigurationError("the prefix must be a word such as kafka_, without a dot, a hyphen or a space")
    name = table or re.sub(r"\W", "_", topic)
    progress = Progress(topic, name if "." in name else f"{NAMESPACE}.{name}")
    running = Sink(
        Connection(**arguments),
        progress,
        stop or threading.Event(),
        new_decoder=partial(Decoder, topic, schema=schema, timezone=timezone, prefix=_OWN, on_error="keep"),
        prefix=prefix,
        every_s=every_s,
        upkeep=upkeep,
        skip_missing=skip_missing,
    )
    with nullcontext() if metrics is None else progress.served_at(metrics):
        running.run(catalog, upsert, until_end)
    return progress


class Sink(ConsumerRebalanceListener):
    """The state of one call of `sink`, which describes the options.

    :param new_decoder: makes a `Decoder` for the topic from a registry and a sample
    """

    def __init__(
        self,
        connection: Connection,
        progress: Progress,
        stop: threading.Event,
        *,
        new_decoder: Callable[..., Decoder],
        prefix: str,
        every_s: float,
        upkeep: bool,
        skip_missing: bool,
    ) -> None:
        self._connection = connection
        self._progress = progress
        self._stop = stop
        self._topic = progress.topic
        self._prefix = prefix
        self._new_decoder = new_decoder
        self._every_s = every_s
        self._upkeep = upkeep
        self._skip_missing = skip_missing

        self._decoder: Decoder | None = None
        self._errors: SinkTable | None = None
        # The batches are exactly the records from `_begun` to `_reached`, which have the same partitions.
        self._batches: list[pa.RecordBatch] = []
        self._begun: dict[int, int] = {}
        self._reached: dict[int, int] = {}
        self._bytes = 0
        self._due_s = 0.0
        self._must_rewind = True
        self._is_running = False

    def run(self, catalog: str | os.PathLike[str] | Catalog, upsert: bool | None, until_end: bool) -> None:
        """Opens the table, and copies records until the sink is stopped or, with `until_end`, has copied all."""
        with self._connection.source() as self._source:
            names = partitions_of(self._source, [self._topic], [])
            self._topic_id = self._source.topic_id(self._topic)
            settings = self._source.topic_settings(self._topic)
            self._earlier_ids = earlier_topic_ids(self._topic_id, settings)
            self._upsert = "compact" in settings["cleanup.policy"] if upsert is None else upsert
            self._retrying(lambda: self._open(catalog, names), _FEW_ATTEMPTS)
        # With a part of the UUID, sinks of tables that have the same name in two catalogs are in two groups.
        group = f"klamm-sink-{self._progress.table}-{self._table.iceberg.metadata.table_uuid.hex[-8:]}"
        logger.info("Writing %s to %s, in the group %s", self._topic, self._table.iceberg.location(), group)
        with self._connection.source(group_id=group) as self._source:
            if until_end:
                ends = self._source.end_offsets(names)
                self._source.assign(names)
            else:
                ends = None
                self._source.subscribe([self._topic], listener=self)
            self._due_s = time.monotonic() + self._every_s
            self._is_running = True
            try:
                self._copy(ends)
            finally:
                self._is_running = False

    def _copy(self, ends: Mapping[TopicPartition, int] | None) -> None:
        """Reads and commits until the sink is stopped, or the table has all records before `ends`."""
        attempts = math.inf if ends is None else _ATTEMPTS_UNTIL_END
        while not self._stop.is_set():
            if ends is not None and self._has_reached(ends):
                self._retrying(self._commit, attempts)
                if not self._must_rewind:
                    return
            self._retrying(self._step, attempts)
        self._retrying(self._commit, _FEW_ATTEMPTS)

    def _has_reached(self, ends: Mapping[TopicPartition, int]) -> bool:
        return all(self._reached.get(name.partition, -1) >= end for name, end in ends.items())

    def _open(self, catalog: str | os.PathLike[str] | Catalog, names: list[TopicPartition]) -> None:
        self._new_decoder(registry=None)  # refuses a wrong option now, and not at the first commit
        self._catalog = open_catalog(catalog)
        self._table = self._table_named(self._progress.table, self._upsert)
        if not self._table.offsets():  # from now on, no record of any partition can be deleted unnoticed
            starts = self._source.beginning_offsets(names)
            self._table.commit(None, {}, {name.partition: offset for name, offset in starts.items()})

    def _table_named(self, name: str, upsert: bool) -> SinkTable:
        return SinkTable(
            self._catalog,
            name,
            self._topic,
            self._topic_id,
            upsert=upsert,
            prefix=self._prefix,
            earlier_ids=self._earlier_ids,
        )

    def _retrying(self, action: Callable[[], None], attempts: float) -> None:
        """Calls `action`, and repeats it with growing pauses after failures that may pass."""
        for attempt in count(1):
            try:
                action()
            except Exception as error:
                self._progress.failures += 1
                is_ours = isinstance(error, KafkaError | RegistryError | InvalidSchemaError)
                problem = str(error) if is_ours else f"{self._progress.table}: {type(error).__name__}: {error}"
                is_retriable = error.retriable if isinstance(error, KafkaError) else may_pass(error)
                attempts_max = _FEW_ATTEMPTS if self._stop.is_set() else attempts
                if not is_retriable or attempt >= attempts_max:
                    if is_ours:
                        raise
                    raise SinkError(problem) from error
                logger.warning("Trying again after a failure: %s", problem)
                self._progress.problem = problem
                time.sleep(0.1 * 2 ** min(attempt, 6))
            else:
                self._progress.problem = None
                return

    def on_partitions_revoked(self, revoked: set[TopicPartition]) -> None:
        self._must_rewind = True
        if self._is_running:
            with suppress(Exception):  # the next step tries again, and deals with the error
                self._commit()  # before the next owner looks at the table

    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        self._must_rewind = True
        for name in assigned:  # only so that the current poll has a position; its records are dropped
            self._source.seek(name, 0)

    def _step(self) -> None:
        """Commits if that is due, and then polls once."""
        if self._must_rewind or self._bytes >= COMMIT_BYTES or time.monotonic() >= self._due_s:
            self._commit()
        if self._must_rewind:
            self._rewind()
        try:
            batch = self._source.poll_batch(min(_POLL_MS, 1000 * self._every_s))
            if not self._must_rewind:
                self._reached = {name.partition: self._source.position(name) for name in self._names(self._reached)}
                if batch is not None:
                    self._batches.append(batch)
                    self._bytes += batch.nbytes
        except Exception as error:
            was_placed = not self._must_rewind
            self._must_rewind = True
            if not isinstance(error, OffsetOutOfRangeError):
                raise
            if self._source.topic_id(self._topic) != self._table.topic_id:
                return  # the next commit follows a copy, or refuses the topic
            starts = self._source.beginning_offsets(self._names(self._reached)).items()
            if was_placed and all(start <= self._reached[name.partition] for name, start in starts):
                raise SinkError(f"{self._topic} has lost records that were already read: {error}") from error

    def _rewind(self) -> None:
        """Goes on from the table's offsets. A partition that is newer than the table begins at 0."""
        names = sorted(self._source.assignment())
        stored = self._table.offsets()
        starts = self._source.beginning_offsets(names)
        ends = self._source.end_offsets(names)
        begun = {}
        reached = {}
        for name in names:
            offset = stored.get(name.partition, 0)
            begun[name.partition] = offset
            if offset > ends[name]:
                raise SinkError(
                    f"the table is at offset {offset} of {name}, which ends at {ends[name]}; choose another table"
                )
            if offset < starts[name]:
                missing = f"offsets {offset} to {starts[name] - 1} of {name} were deleted before they reached the table"
                if not self._skip_missing:
                    raise SinkError(f"{missing}; to go on without them, use --skip-missing (skip_missing=True)")
                logger.warning("Going on although %s", missing)
            reached[name.partition] = max(offset, starts[name])
            self._source.seek(name, reached[name.partition])
        self._begun = begun
        self._reached = reached
        self._must_rewind = False
        self._report(stored)

    def _commit(self) -> None:
        """Commits what was read, checks that the table agrees with this sink, and does the upkeep."""
        if (topic_id := self._source.topic_id(self._topic)) != self._table.topic_id:
            self._follow_copy(topic_id)
        if moved := {
            partition: offset for partition, offset in self._reached.items() if offset != self._begun[partition]
        }:
            self._commit_batches(moved)
        stored = self._table.offsets()  # they differ after a refusal, and after a rollback even of an idle partition
        if any(stored.get(partition, 0) != offset for partition, offset in self._begun.items()):
            self._begun = {}
            self._reached = {}
            self._must_rewind = True
        self._report(stored)
        if self._upkeep and 0 in self._begun:  # of several sinks, the one with partition 0 does it
            self._maintain()
        self._due_s = time.monotonic() + self._every_s

    def _follow_copy(self, topic_id: str) -> None:
        """Goes on from the table's offsets in a copy of the topic, to which the address leads after a failover.

        :raises SinkError: the topic with this id is no such copy
        """
        earlier_ids = earlier_topic_ids(topic_id, self._source.topic_settings(self._topic))
        if self._table.topic_id not in earlier_ids:
            raise SinkError(f"{self._topic} was deleted and created again; choose another table")
        logger.info("Going on from the table's offsets, because a copy has replaced %s", self._topic)

        # It is not known which of the two topics each batch came from.
        self._batches = []
        self._bytes = 0
        self._begun = {}
        self._reached = {}
        self._must_rewind = True

        self._topic_id = topic_id
        self._earlier_ids = earlier_ids
        self._errors = None
        self._table = self._table_named(self._progress.table, self._upsert)

    def _commit_batches(self, moved: Mapping[int, int]) -> None:
        """Offers the batches and the new offsets to the table. The batches are dropped even if the table refuses."""
        record_count = sum(len(batch) for batch in self._batches)
        rows = None
        bad_count = 0
        if self._batches:
            rows, bad_count = self._rows_of(pa.concat_batches(self._batches))
        if self._table.commit(rows, self._begun, moved):
            self._progress.commits += 1
            self._progress.records += record_count
            self._progress.bad_records += bad_count
            logger.info("Committed %d records%s", record_count, f", {bad_count} of them bad" if bad_count else "")
        else:
            logger.info("Another sink was faster; going on from the table's offsets")
            self._progress.refused_commits += 1
        self._begun = self._reached
        self._batches = []
        self._bytes = 0

    def _maintain(self) -> None:
        try:
            self._table.maintain()
            if self._errors is not None:
                self._errors.maintain()
        except Exception as error:  # noqa: BLE001 - the records are more important
            self._progress.failures += 1
            logger.warning("The upkeep has failed, and is tried again later: %s: %s", type(error).__name__, error)

    def _rows_of(self, raw: pa.RecordBatch) -> tuple[pa.Table, int]:
        """Returns the rows for the table, and how many records are bad. For upserts, it stores those first."""
        decoder = self._decoder.extended_for(raw) if self._decoder else self._first_decoder(raw)
        decoded = decoder.decode(raw).rename_columns(self._columns_of(decoder))
        rows = storable(decoded, raw["_value"], self._prefix)

        error_column = f"{self._prefix}error"
        problems = rows[error_column]  # a message for each bad row, and null for each good one
        if _has_fields(decoder):  # otherwise it gets another chance
            self._decoder = decoder
        elif self._table.has_fields():
            problems = pc.coalesce(problems, pc.if_else(raw["_value"].is_valid(), _NOT_DECODED, None))
        if self._upsert:
            problems = pc.coalesce(problems, pc.if_else(raw["_key"].is_null(), "an upsert needs a key", None))
        rows = rows.set_column(rows.column_names.index(error_column), error_column, problems)
        bad_count = len(problems) - problems.null_count

        if self._upsert:
            if bad_count:
                self._store_bad_records(raw, rows, is_bad=problems.is_valid())
            rows = rows.append_column(f"{self._prefix}raw_key", raw["_key"])
            rows = rows.filter(problems.is_null()).drop_columns(error_column)
        return rows, bad_count

    def _store_bad_records(self, raw: pa.RecordBatch, rows: pa.Table, is_bad: pa.ChunkedArray) -> None:
        """Commits the bad records, undecoded and with their errors, to a table of their own."""
        columns = {self._prefix + name.removeprefix("_"): raw[name] for name in raw.column_names}
        columns |= {name: rows[name] for name in (f"{self._prefix}timestamp", f"{self._prefix}error")}
        if self._errors is None:
            self._errors = self._table_named(f"{self._progress.table}_errors", upsert=False)
        self._errors.commit(pa.table(columns).filter(is_bad), {}, {})

    def _first_decoder(self, sample: pa.RecordBatch) -> Decoder:
        registry = self._connection.registry()
        decoder = self._new_decoder(registry, sample=sample)
        if not _has_fields(decoder) and self._table.has_fields():  # most of the sample is bad
            looks_like_object = pc.match_substring_regex(sample["_value"], r"^\s*\{")
            return self._new_decoder(registry, sample=sample.filter(looks_like_object))
        return decoder

    def _columns_of(self, decoder: Decoder) -> list[str]:
        """Returns the table's names for the decoder's columns.

        A field with the name of one of the sink's own columns gets a suffix, as in `_key_field`.
        """
        names = decoder.schema.names
        own = {name: name.replace(_OWN, self._prefix) for name in names if name.startswith(_OWN)}
        taken = {*own.values(), f"{self._prefix}raw_key", f"{self._prefix}timestamp_day"}
        return [own.get(name, f"{name}_field" if name.replace(".", "_") in taken else name) for name in names]

    def _report(self, stored: Mapping[int, int]) -> None:
        """Copies the table's offsets to the group, where the console and `klamm groups` see them."""
        offsets = {name: stored.get(name.partition, 0) for name in self._source.assignment()}
        unread = {name: (offsets[name], end) for name, end in self._source.end_offsets(offsets).items()}
        self._progress.lag = length_of(unread, gaps_in(self._source, self._topic, unread))
        try:
            self._source.commit(offsets)
        except KafkaError as error:
            level = logging.WARNING if error.error_code in REFUSED_RESOURCE else logging.INFO
            logger.log(level, "The group's offsets, which only show the lag, were not updated: %s", error)

    def _names(self, partitions: Iterable[int]) -> list[TopicPartition]:
        return [TopicPartition(self._topic, partition) for partition in partitions]


def _has_fields(decoder: Decoder) -> bool:
    return not decoder.schema.names[0].startswith(_OWN)
