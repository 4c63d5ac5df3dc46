"""Reads a topic, and commits its records to a table from time to time.

The consumer group only shares out the partitions and shows the lag. Safety comes from `SinkTable.commit`, which refuses
a sink that is out of date. That sink then drops its records, and reads on from the table's offsets. After a
restore or a failover, a running sink starts again as a new one would.

In an upsert, one member of the group gets all partitions, and the others stand by. A record may have to wait for
another partition, and the upkeep cannot merge files while another sink deletes rows in them.
"""

import logging
import math
import os
import re
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import count
from typing import Any, Final, Unpack, override

from pyiceberg.catalog import Catalog
from pyiceberg.exceptions import CommitFailedException

from ...base.backoff import Backoff
from ...client import ConsumerRebalanceListener, TopicPartition
from ...client.reading import partitions_of
from ...proto.copies import COPY_OF, RESTORE_PREFIX, earlier_topic_ids
from ...proto.errors import InconsistentGroupProtocolError, KafkaConfigurationError, KafkaError, OffsetOutOfRangeError
from ...proto.refusals import REFUSED_RESOURCE
from ...proto.restores import RESTORES
from ...schemas.registry_client import RegistryError
from ...schemas.schema import InvalidSchemaError
from ..changes.deleted_start import DeletedStart
from ..changes.snapshots import is_within
from ..column_warnings import ColumnWarnings
from ..connection import Connection, ConnectionArguments
from ..selection import checked_names
from ..source import length_of, read_ranges
from . import SinkError
from .catalog import NAMESPACE, may_pass, open_catalog
from .held import HeldRows
from .metrics import Progress
from .pending import COMMIT_BYTES, Part, Pending
from .rows import RowMaker, RowOptions, Rows, has_had_fields
from .table import TableSettings
from .tables import SinkTables
from .tombstones import BEGINNING, Beginning, has_all_offsets, warn_of_long_pause
from .upsert import UpsertTable
from .waiting import without_waiting

logger = logging.getLogger(__name__)

_POLL_MS: Final = 200
_FEW_ATTEMPTS: Final = 4
_ATTEMPTS_UNTIL_END: Final = 20
_DELETED_KEYS_KEPT_MS: Final = 3600 * 1000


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
    accept_differences: bool = False,
    columns: Sequence[str] | None = None,
    schema: Any = None,
    raw: bool = False,
    unwrap: bool = True,
    prefix: str = "_",
    timezone: str | None = None,
    metrics: int | str | None = None,
    stop: threading.Event | None = None,
    **arguments: Unpack[ConnectionArguments],
) -> Progress:
    """Copies a topic into an Iceberg table, each record exactly once, and returns what it has done.

    The table has the same columns that `scan` returns.

    Example:

        from klamm.tables.iceberg.sink import sink

        progress = sink("orders", "./warehouse", until_end=True)
        print(progress)

    :param topic: the name of the topic
    :param catalog: a local folder, or a catalog of pyiceberg
    :param table: NAME or NAMESPACE.NAME. By default it is `default.TOPIC`, with underscores for dots and hyphens.
    :param upsert: keep only the last record of each key, and no deleted key. None: if the topic is compacted.
    :param every_s: the time between commits, in seconds. It also commits when it holds about 32 MB of rows.
    :param until_end: read all partitions without joining the group, and return when the table has all that exists now
    :param upkeep: merge small files, expire old snapshots, and delete unused files
    :param skip_missing: go on with a warning if records were deleted before they were read. For an upsert, that
        includes tombstones, and the start of a database's snapshot.
    :param accept_differences: in an upsert, only warn if rows differ from the database, as after a column was renamed
    :param columns: only these fields of the values. The table always has `_offset` and the like.
    :param schema: for values without a schema id: an Arrow schema (of JSON), an Avro schema, or a Protobuf class
    :param raw: keep keys and values as bytes. It excludes `schema` and `columns`.
    :param unwrap: in an upsert, the events of Debezium give the database's rows; False keeps their envelopes
    :param prefix: begins the names of the columns that are not fields of the value, such as `_offset`. It must be a
        word without dots, hyphens or spaces.
    :param timezone: such as "UTC", for JSON times that should have a zone and lack it
    :param metrics: serve metrics at HOST:PORT, or at this port of the loopback interface
    :param stop: when it is set, the sink commits what it has read, and returns
    :param arguments: keyword arguments, such as `bootstrap_servers` and `registry_url`. `ConnectionArguments` describes
        each one.
    :raises SinkError: records or the registry are missing, rows would differ from the database of Debezium's events,
        or the table is from another topic or cannot be written
    :raises KafkaConfigurationError: names the argument that is not valid
    :raises KafkaError: the topic cannot be read
    """
    if not every_s > 0:
        raise KafkaConfigurationError("the time between commits must be more than 0")
    if not prefix.isidentifier():  # other names change in Parquet files, where they could be those of fields
        raise KafkaConfigurationError("the prefix must be a word such as kafka_, without a dot, a hyphen or a space")
    name = table or re.sub(r"\W", "_", topic)
    progress = Progress(topic, name if "." in name else f"{NAMESPACE}.{name}")
    if raw and (schema is not None or columns is not None):
        raise KafkaConfigurationError("raw cannot be used with schema or columns")
    try:
        names = None if columns is None else checked_names(columns)
    except ValueError as error:
        raise KafkaConfigurationError(str(error)) from None
    new_sink = partial(
        Sink,
        Connection(**arguments),
        progress,
        stop or threading.Event(),
        row_options=RowOptions(schema=schema, columns=names, raw=raw, unwrap=unwrap, timezone=timezone),
        prefix=prefix,
        every_s=every_s,
        upkeep=upkeep,
        skip_missing=skip_missing,
        accept_differences=accept_differences,
    )
    with nullcontext() if metrics is None else progress.served_at(metrics):
        while True:
            try:
                new_sink().run(catalog, upsert, until_end)
            except _TopicReplacedError:
                logger.info("Starting again from the table's offsets, because %s was restored or replaced", topic)
            else:
                return progress


class _TopicReplacedError(Exception):
    """The topic has another id or a new restore. It is not known which pending records were read before that."""


class Sink(ConsumerRebalanceListener):
    """Copies a topic until it is restored or replaced. `sink` describes the options."""

    def __init__(
        self,
        connection: Connection,
        progress: Progress,
        stop: threading.Event,
        *,
        row_options: RowOptions,
        prefix: str,
        every_s: float,
        upkeep: bool,
        skip_missing: bool,
        accept_differences: bool,
    ) -> None:
        self._connection = connection
        self._progress = progress
        self._stop = stop
        self._topic = progress.topic
        self._prefix = prefix
        self._row_options = row_options
        self._every_s = every_s
        self._upkeep = upkeep
        self._skip_missing = skip_missing
        self._accepts_differences = accept_differences
        self._warnings = ColumnWarnings(self._topic)

        # The held rows and then the pending records are exactly those from `_begun` to `_reached`, which have the same
        # partitions.
        self._held = HeldRows()
        self._pending = Pending()
        self._begun: dict[int, int] = {}
        self._reached: dict[int, int] = {}
        self._ends: dict[int, int] = {}  # as they were at the last rewind
        self._ends_for_snapshots: dict[int, int] = {}
        self._reads_evenly = False
        self._due_s = 0.0
        self._must_rewind = True
        self._is_running = False

    def run(self, catalog: str | os.PathLike[str] | Catalog, upsert: bool | None, until_end: bool) -> None:
        """Opens the table, and copies records until the sink is stopped or, with `until_end`, has copied all."""
        with self._connection.source() as self._source:
            names = partitions_of(self._source, [self._topic], [])
            self._topic_id = self._source.topic_id(self._topic)
            settings = self._source.topic_settings(self._topic)
            if settings.get(COPY_OF, "").startswith(RESTORE_PREFIX):
                raise SinkError(f"{self._topic} is being restored; start the sink when `klamm restore` has finished")
            self._earlier_ids = earlier_topic_ids(self._topic_id, settings)
            self._restores = settings.get(RESTORES, "")
            is_compacted = "compact" in settings["cleanup.policy"]
            self._upsert = is_compacted if upsert is None else upsert
            needs_tombstones = self._upsert and is_compacted
            self._tombstone_retention_ms = int(settings["delete.retention.ms"])
            self._retrying(lambda: self._open(catalog, names, needs_tombstones), _FEW_ATTEMPTS)
            if needs_tombstones:
                self._retrying(lambda: self._warn_of_expired_deletes(names), _FEW_ATTEMPTS)
        # With a part of the UUID, sinks of tables that have the same name in two catalogs are in two groups.
        group = f"klamm-sink-{self._progress.table}-{self._table.iceberg.metadata.table_uuid.hex[-8:]}"
        logger.info("Writing %s to %s, in the group %s", self._topic, self._table.iceberg.location(), group)
        with self._connection.source(group_id=group, exclusive=self._upsert) as self._source:
            if until_end:
                ends = self._source.end_offsets(names)
                self._ends_for_snapshots = _by_number(ends)
                self._source.assign(names)
            else:
                ends = None
                self._source.subscribe([self._topic], listener=self)
            self._due_s = time.monotonic() + self._every_s
            self._is_running = True
            try:
                self._copy(ends)
            except InconsistentGroupProtocolError as error:
                raise SinkError(
                    f"the group {group} has a member with another client library; "
                    f"give --kafka-config (kafka=) to all sinks of {self._progress.table}, or to none"
                ) from error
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

    def _open(
        self, catalog: str | os.PathLike[str] | Catalog, names: list[TopicPartition], needs_tombstones: bool
    ) -> None:
        self._row_maker = RowMaker(self._topic, self._connection.registry(), self._row_options)
        self._catalog = open_catalog(catalog)
        self._open_tables()
        self._row_maker.check_registry(self._table)
        if not self._table.offsets():  # from now on, no record of any partition can be deleted unnoticed
            self._table.commit(None, {}, _by_number(self._source.beginning_offsets(names)))
        # A copy does not know which tombstones its source had removed. The first commit would hide the pause.
        if needs_tombstones and self._table.has_new_copy() and self._risky_pause_ms(names):
            self._refuse_missing(
                f"{self._topic} was restored or migrated, and {self._table.name} has not been written for longer than "
                "its delete.retention.ms. Compaction may have removed tombstones in that time, so copy the topic into "
                "a new table"
            )
        if self._table.has_new_restore():
            self._table.follow_restore()
        if self._upsert and self._table.is_empty():
            self._store_beginning(names)
        self._table.rename_split_columns()

    def _store_beginning(self, names: list[TopicPartition]) -> None:
        if marks := self._source.removal_marks(names):
            beginning = Beginning(_now_ms(), _by_number(marks), _by_number(self._source.end_offsets(names)))
            self._table.set_property(BEGINNING, beginning.dump())

    def _check_tombstones(self) -> None:
        """Raises a `SinkError` if compaction has removed a tombstone that may delete a row of the table."""
        offsets = self._held.reached or self._begun
        if not (self._upsert and offsets):
            return
        beginning = Beginning.of(self._table.properties)
        for name, mark in sorted((self._source.removal_marks(self._names(offsets)) or {}).items()):
            offset = offsets[name.partition]
            harmless_mark = beginning.harmless_mark(name.partition, _now_ms(), self._tombstone_retention_ms)
            if mark > max(offset, harmless_mark) and not has_all_offsets(
                self._pending.records(), name.partition, offset, mark
            ):
                self._refuse_missing(
                    f"compaction has removed tombstones of {name} before they reached {self._table.name}, which would "
                    "keep their rows. Copy the topic into a new table, and raise its delete.retention.ms above the "
                    "sink's longest pause"
                )

    def _check_start_of_snapshot(self) -> None:
        """Raises a `SinkError` if Debezium's events lack rows. It reads the topic if its oldest ones were deleted."""
        names = self._names(self._partitions())
        starts = self._source.beginning_offsets(names)
        if not any(starts.values()):
            return
        ranges = {name: (starts[name], end) for name, end in self._source.end_offsets(names).items()}
        deleted_start = DeletedStart(self._topic, _by_number(starts))
        with self._connection.source() as source:
            for raw in read_ranges(source, ranges):
                for facts in self._row_maker.facts_of(raw, self._table):
                    deleted_start.observe(facts)
        if problem := deleted_start.problem():
            self._refuse_missing(problem)

    def _refuse_missing(self, problem: str) -> None:
        if not self._skip_missing:
            raise SinkError(f"{problem}; to go on without them, use --skip-missing (skip_missing=True)")
        self._warnings.warn("Going on although %s", problem)

    def _warn_of_expired_deletes(self, names: list[TopicPartition]) -> None:
        """Warns if unread tombstones may have expired, and the brokers cannot say so, as over Kafka's protocol."""
        if self._source.removal_marks(names) is None and (pause_ms := self._risky_pause_ms(names)):
            warn_of_long_pause(self._progress.table, self._topic, pause_ms)

    def _risky_pause_ms(self, names: list[TopicPartition]) -> int:
        """Returns the time since the table was written, if an unread tombstone may have expired in it; otherwise 0."""
        stored = self._table.offsets()
        pause_ms: int = _now_ms() - self._table.iceberg.metadata.last_updated_ms
        if pause_ms <= self._tombstone_retention_ms or not any(stored.values()):
            return 0
        ends = self._source.end_offsets(names)
        return pause_ms if any(stored.get(name.partition, 0) < end for name, end in ends.items()) else 0

    def _open_tables(self) -> None:
        settings = TableSettings(
            self._topic,
            self._topic_id,
            prefix=self._prefix,
            unwrap=self._row_options.unwrap,
            raw=self._row_options.raw,
            earlier_ids=self._earlier_ids,
            restores=self._restores,
            accepts_differences=self._accepts_differences,
        )
        self._tables = SinkTables(self._catalog, self._progress.table, settings, upsert=self._upsert)
        self._table = self._tables.main

    def _retrying(self, action: Callable[[], None], attempts: float) -> None:
        """Calls `action`, and repeats it with growing pauses after failures that may pass."""
        backoff = Backoff(initial_ms=200, max_ms=6_400)
        for attempt in count(1):
            try:
                action()
            except _TopicReplacedError:
                raise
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
                time.sleep(backoff.next_ms() / 1000)
            else:
                self._progress.problem = None
                return

    @override
    def on_partitions_revoked(self, revoked: set[TopicPartition]) -> None:
        self._must_rewind = True
        if self._is_running:
            with suppress(Exception):  # the next step tries again, and deals with the error
                self._commit()  # before the next owner looks at the table

    @override
    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        self._must_rewind = True
        if assigned:
            logger.info("Reading the partitions %s", ", ".join(str(name.partition) for name in sorted(assigned)))
        else:
            logger.info("Standing by until another sink of %s stops", self._progress.table)
        for name in assigned:  # only so that the current poll has a position; its records are dropped
            self._source.seek(name, 0)

    def _step(self) -> None:
        """Commits if that is due, and then polls once."""
        if self._must_rewind or time.monotonic() >= self._due_s:
            self._commit()
        elif self._has_enough():
            self._commit(may_hold=True)
        if self._must_rewind:
            self._rewind()
        try:
            batch = self._source.poll_batch(min(_POLL_MS, 1000 * self._every_s))
            if not self._must_rewind:
                self._reached = {name.partition: self._source.position(name) for name in self._names(self._reached)}
                if batch is not None:
                    self._pending.add(batch)
        except Exception as error:
            was_placed = not self._must_rewind
            self._must_rewind = True
            if not isinstance(error, OffsetOutOfRangeError):
                raise
            self._check_topic()
            starts = self._source.beginning_offsets(self._names(self._reached)).items()
            if was_placed and all(start <= self._reached[name.partition] for name, start in starts):
                raise SinkError(f"{self._topic} has lost records that were already read: {error}") from error

    def _has_enough(self) -> bool:
        """Returns True if the pending records are enough to be decoded.

        While some wait for other partitions, each partition is paused once it has its share of the commit. Otherwise
        one with a long backlog could fill every commit with records that must wait.
        """
        if not self._reads_evenly:
            return self._pending.is_full
        share_bytes = COMMIT_BYTES // max(1, len(self._reached))
        sizes = self._pending.bytes_by_partition
        with_share = {partition for partition in self._reached if sizes[partition] >= share_bytes}
        self._source.pause(*self._names(with_share))
        at_end = {partition for partition, offset in self._reached.items() if offset >= self._ends[partition]}
        return bool(with_share) and with_share | at_end == self._reached.keys()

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
                self._check_topic()
                raise SinkError(
                    f"the table is at offset {offset} of {name}, which ends at {ends[name]}; choose another table"
                )
            if offset < starts[name]:
                self._refuse_missing(
                    f"offsets {offset} to {starts[name] - 1} of {name} were deleted before they reached the table"
                )
            reached[name.partition] = max(offset, starts[name])
            self._source.seek(name, reached[name.partition])
        self._begun = begun
        self._reached = reached
        self._ends = _by_number(ends)
        self._check_tombstones()
        self._source.resume(*names)
        self._must_rewind = False
        self._report(stored)

    def _commit(self, *, may_hold: bool = False) -> None:
        """Commits what was read, checks that the table agrees with this sink, and does the upkeep.

        :param may_hold: only decode the records, if their rows leave room for more in the same commit
        """
        self._check_topic()
        if self._reached != self._begun:
            self._check_tombstones()
            self._commit_pending(may_hold)
            if self._held:
                return
        stored = self._table.offsets()  # they differ after a refusal, and after a rollback even of an idle partition
        if any(stored.get(partition, 0) != offset for partition, offset in self._begun.items()):
            self._drop_records()
        self._report(stored)
        if isinstance(self._table, UpsertTable) and self._begun:
            self._maybe_decide_snapshots(self._table, stored)
        if self._upkeep and 0 in self._begun:  # of several sinks, the one with partition 0 does it
            self._maintain()
        self._due_s = time.monotonic() + self._every_s

    def _maybe_decide_snapshots(self, table: UpsertTable, stored: Mapping[int, int]) -> None:
        """Lets the table decide about a new snapshot of Debezium once it has all records that were there at its start.

        The ends are fixed once, because the sink might never reach the current ones of a busy topic.
        """
        starts = table.undecided_starts()
        if not starts:
            return
        if not any(is_within(start, self._ends_for_snapshots) for start in starts):
            ends = self._source.end_offsets(self._names(self._partitions()))
            self._ends_for_snapshots = _by_number(ends)
        if all(stored.get(partition, 0) >= end for partition, end in self._ends_for_snapshots.items()):
            table.decide_snapshots(self._ends_for_snapshots)

    def _drop_records(self) -> None:
        """Forgets what was read, so that the next step goes on from the table's offsets."""
        self._held = HeldRows()
        self._pending.clear()
        self._begun = {}
        self._reached = {}
        self._must_rewind = True

    def _check_topic(self) -> None:
        """Raises `_TopicReplacedError` if the topic's offsets may belong to other records than at the start."""
        topic_id = self._source.topic_id(self._topic)
        restores = self._source.topic_settings(self._topic).get(RESTORES, "")
        if topic_id != self._topic_id or restores != self._restores:
            raise _TopicReplacedError

    def _commit_pending(self, may_hold: bool) -> None:
        """Decodes the records, and holds or commits their rows. They are dropped even if the table refuses."""
        part = Part(self._pending.records(), self._reached)
        rows = None
        if len(part.raw):
            part, rows = self._first_rows(part)
        reached = part.reached
        if self._held and rows is not None and not self._held.has_form_of(rows):
            rows = None
            reached = self._held.reached
        must_read_again = reached != self._reached or bool(self._source.paused())
        if may_hold and not must_read_again and rows is not None and self._held.maybe_add(rows, reached):
            self._pending.clear()
            return

        try:
            self._offer(self._held.followed_by(rows), reached)
        except CommitFailedException:
            if self._held:  # they may no longer fit the table's columns, and cannot be decoded again
                self._drop_records()
            raise
        if must_read_again:
            self._must_rewind = True
        self._begun = reached
        self._reached = reached
        self._held = HeldRows(committed=rows)
        self._pending.clear()

    def _offer(self, rows: Rows | None, reached: Mapping[int, int]) -> None:
        """Offers rows and the offsets after them to the table, and counts the result."""
        moved = {partition: offset for partition, offset in reached.items() if offset != self._begun[partition]}
        if not moved:
            self._stop.wait(_POLL_MS / 1000)  # all must wait
        elif self._tables.commit(rows, self._begun, moved, partition_count=len(self._partitions())):
            record_count = 0 if rows is None else len(rows.rows) + len(rows.rejected)
            bad_count = 0 if rows is None else rows.bad_count
            self._progress.commits += 1
            self._progress.records += record_count
            self._progress.bad_records += bad_count
            self._progress.lost_values += self._tables.take_lost_values()
            logger.info("Committed %d records%s", record_count, f", {bad_count} of them bad" if bad_count else "")
        else:
            logger.info("Another sink was faster; going on from the table's offsets")
            self._progress.refused_commits += 1

    def _first_rows(self, pending: Part) -> tuple[Part, Rows | None]:
        """Returns the records that the next commit can have, and their rows."""
        reader = self._row_maker.reader_for(pending.raw, self._table)
        part = self._pending.within_limit(pending, reader.decoder, self._held.reached or self._begun)
        changes = None
        if self._upsert:
            if reader.has_envelopes and not has_had_fields(self._table):
                self._check_start_of_snapshot()
            changes = reader.read(part.raw)
            unfilled = changes.facts.filter(reader.has_placeholder(changes.rows))
            ready = without_waiting(part, unfilled, _now_ms(), self._has_read)
            self._reads_evenly = len(ready.raw) < len(part.raw)
            if self._reads_evenly:
                part = ready
                changes = None
        return part, self._row_maker.rows_of(part.raw, reader, self._table, changes) if len(part.raw) else None

    def _partitions(self) -> list[int]:
        return [name.partition for name in partitions_of(self._source, [self._topic], [])]

    def _has_read(self, partitions: Collection[int], time_ms: int, reached: Mapping[int, int]) -> bool:
        """Returns True if no record up to this time is at or after its partition's offset in `reached`."""
        names = self._names(partitions)
        later = self._source.offsets_for_times(dict.fromkeys(names, max(0, time_ms + 1)))
        needed = self._source.end_offsets(names) | {name: first.offset for name, first in later.items() if first}
        return all(reached.get(name.partition, 0) >= offset for name, offset in needed.items())

    def _maintain(self) -> None:
        try:
            if self._tables.maintain() and self._upsert:
                time_ms = _now_ms() - _DELETED_KEYS_KEPT_MS
                if self._has_read(self._partitions(), time_ms, self._table.offsets()):
                    self._tables.forget_deleted_keys(time_ms)
        except Exception as error:  # noqa: BLE001 - the records are more important
            self._progress.failures += 1
            logger.warning("The upkeep has failed, and is tried again later: %s: %s", type(error).__name__, error)

    def _report(self, stored: Mapping[int, int]) -> None:
        """Copies the table's offsets to the group, where the console and `klamm groups` see them."""
        offsets = {name: stored.get(name.partition, 0) for name in self._source.assignment()}
        unread = {name: (offsets[name], end) for name, end in self._source.end_offsets(offsets).items()}
        self._progress.lag = length_of(unread)
        self._progress.partitions = len(offsets)
        if not offsets:
            return  # the sink may not have joined its group yet
        try:
            self._source.commit(offsets)
        except KafkaError as error:
            level = logging.WARNING if error.error_code in REFUSED_RESOURCE else logging.INFO
            logger.log(level, "The group's offsets, which only show the lag, were not updated: %s", error)

    def _names(self, partitions: Iterable[int]) -> list[TopicPartition]:
        return [TopicPartition(self._topic, partition) for partition in partitions]


def _by_number(offsets: Mapping[TopicPartition, int]) -> dict[int, int]:
    return {name.partition: offset for name, offset in offsets.items()}


def _now_ms() -> int:
    return time.time_ns() // 10**6
