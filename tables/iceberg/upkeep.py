"""Keeps a table fast: merges small files, applies position deletes, expires old snapshots, and deletes unused files.

A file is deleted only if a sink of this table wrote it, which its name shows, and no snapshot uses it. Then it must
either be from a snapshot whose expiry the catalog has confirmed, or so old that no commit can still be on its way.
"""

import logging
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from pyarrow.fs import FileSelector
from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.table import FileScanTask, Table
from pyiceberg.table.snapshots import ancestors_of
from pyiceberg.table.update import AssertRefSnapshotId, RemoveSnapshotsUpdate
from pyiceberg.utils.bin_packing import ListPacker

from .catalog import file_mark
from .change import Change, commit

logger = logging.getLogger(__name__)

OFFSETS: Final = "klamm.offsets"
"""In the summary of each snapshot that a sink writes."""
ARROW_BYTES: Final = "klamm.arrow-bytes"
"""In a snapshot's summary: the size in memory of the rows that it adds."""
SNAPSHOTS_KEPT: Final = "history.expire.min-snapshots-to-keep"
"""The sink never sets it, because Amazon's S3 Tables expires no snapshot of a table that has it."""
_SNAPSHOT_AGE_MS: Final = "history.expire.max-snapshot-age-ms"
_LAST_UPKEEP: Final = "klamm.upkeep.sequence-number"
_LAST_UPKEEP_MS: Final = "klamm.upkeep.time-ms"
_LAST_PURGE_MS: Final = "klamm.upkeep.purge-time-ms"
"""When all files with deleted rows were last rewritten."""
_SNAPSHOTS_BETWEEN: Final = 20
_FILE_BYTES: Final = 256 << 20
"""The size in memory up to which files are merged."""
_DELETED_SHARE_MAX: Final = 0.25
"""A file is rewritten once this share of its rows is deleted."""
_DAY_S: Final = 24 * 3600
_PURGE_AFTER_S: Final = 6 * _DAY_S
"""A delete may be meant to erase a row. The upkeep runs at least daily, so it leaves its file within a week."""


class _SameRefs(NamedTuple):
    """Also notices a new tag or branch, which an expiry would remove. The REST protocol has no such requirement."""

    refs: Mapping[str, Any]

    def validate(self, metadata: Any) -> None:
        if metadata.refs != self.refs:
            raise CommitFailedException("a tag or a branch has changed")


class Upkeep:
    """Maintains one table. It is safe beside other writers and other upkeep.

    :param summary: returns a snapshot's summary with the offsets of the table as it was last loaded
    """

    def __init__(self, table: Table, summary: Callable[[], Mapping[str, str]]) -> None:
        self._table = table
        self._summary = summary
        self._contents: dict[str, Any] = {}  # of manifest lists and manifests, which never change
        self._next_search_s = 0.0

    def run_if_due(self) -> bool:
        """Returns True if it was due, which it is after some snapshots, and after a day even if nothing is written."""
        table = self._table
        if table.current_snapshot() is None:
            return False
        now_ms = int(time.time() * 1000)
        new_snapshots = table.metadata.last_sequence_number - int(table.properties.get(_LAST_UPKEEP, 0))
        if new_snapshots < _SNAPSHOTS_BETWEEN and now_ms - self._time_of(_LAST_UPKEEP_MS) < _DAY_S * 1000:
            return False
        purged_ms = self._time_of(_LAST_PURGE_MS)
        purges = now_ms - purged_ms >= _PURGE_AFTER_S * 1000
        try:
            if self._compact(purges=purges) and purges:
                purged_ms = now_ms
        finally:  # pyiceberg cannot read every file of other tools, but the snapshots must not pile up
            self._expire({_LAST_UPKEEP_MS: str(now_ms), _LAST_PURGE_MS: str(purged_ms)})
        if self._may_delete() and time.time() > self._next_search_s:
            self._next_search_s = time.time() + _DAY_S
            self._delete_orphans()
        return True

    def _time_of(self, name: str) -> int:
        """Returns the time in a property, or until there is one, that of the oldest snapshot."""
        oldest_ms = min(snapshot.timestamp_ms for snapshot in self._table.snapshots())
        return int(self._table.properties.get(name, oldest_ms))

    def _compact(self, *, purges: bool) -> bool:
        """Merges small files, rewrites those with many deleted rows, and merges the deletes of the others.

        Returns False if another writer has prevented that.

        :param purges: one deleted row is enough to rewrite a file
        """
        reader = Change(self._table.refresh())
        tasks = reader.files()
        deleted_positions = reader.deleted_positions(tasks)
        deleted_counts = {path: len(positions) for path, positions in deleted_positions.items()}
        groups = _groups_to_rewrite(tasks, deleted_counts, _bytes_in_memory(self._table), purges=purges)
        rewritten = [task for group in groups for task in group]
        old = {task.file for task in rewritten}
        new = [file for group in groups for file in reader.write(reader.read(group))]

        with_deletes = [task for task in tasks if task.delete_files]
        if any(len(task.delete_files) > 1 or task.file in old for task in with_deletes):
            remaining = [task for task in with_deletes if task.file not in old]
            new += reader.write_deletes((task, deleted_positions[task.file.file_path]) for task in remaining)
            old |= {file for task in with_deletes for file in task.delete_files}

        def prepare(change: Change) -> bool:
            same_columns = self._table.schema() == reader.table_metadata.schema()
            same_specs = self._table.specs() == reader.table_metadata.specs()
            if not (same_columns and same_specs and _states(rewritten + with_deletes) <= _states(change.files())):
                return False
            change.snapshot(new, old, self._summary(), same_rows=True)
            return True

        if old and not commit(self._table, prepare):
            name = ".".join(self._table.name())
            logger.warning("The files of %s are merged later, because another writer has changed the table", name)
            return False
        return True

    def _expire(self, properties: Mapping[str, str]) -> None:
        expired: list[Any] = []

        def prepare(change: Change) -> bool:
            metadata = self._table.metadata
            expired[:] = _expirable(metadata)
            change.set_properties({_LAST_UPKEEP: str(metadata.last_sequence_number), **properties})
            if expired:
                removal = RemoveSnapshotsUpdate(snapshot_ids=[snapshot.snapshot_id for snapshot in expired])
                change.stage(removal, self._unchanged_refs())
            return True

        commit(self._table, prepare)
        if self._may_delete():
            candidates = self._files_of(expired)
            used = self._files_of(self._table.snapshots())
            self._contents = {path: content for path, content in self._contents.items() if _name(path) in used}
            self._delete(path for name, path in candidates.items() if name not in used)

    def _unchanged_refs(self) -> list[Any]:
        """Returns the requirements that no tag or branch has changed since the table was loaded."""
        refs = self._table.metadata.refs
        if isinstance(self._table.catalog, MetastoreCatalog):  # it checks them in this process
            return [_SameRefs(refs)]
        return [AssertRefSnapshotId(ref=name, snapshot_id=ref.snapshot_id) for name, ref in refs.items()]

    def _delete_orphans(self) -> None:
        """Deletes what killed sinks and refused commits have left."""
        file_io = PyArrowFileIO(self._table.io.properties)
        location = self._table.location().rstrip("/")
        scheme, host, folder = file_io.parse_location(location)
        old = []
        for part in ("data", "metadata"):
            selector = FileSelector(f"{folder}/{part}", allow_not_found=True, recursive=True)
            entries = file_io.fs_by_scheme(scheme, host).get_file_info(selector)
            cutoff_s = time.time() - 3 * _DAY_S
            old += [entry.path for entry in entries if entry.is_file and entry.mtime.timestamp() < cutoff_s]
        used = self._files_of(self._table.refresh().snapshots())
        self._delete(location + path.removeprefix(folder) for path in old if _name(path) not in used)

    def _may_delete(self) -> bool:
        """Returns False if `gc.enabled` is off, which Iceberg's own tools respect too.

        It is for tables that share files.
        """
        return bool(self._table.properties.get("gc.enabled", "true").lower() == "true")

    def _delete(self, paths: Iterable[str]) -> None:
        mark = file_mark(self._table)
        for path in paths:
            if mark in _name(path):
                with suppress(FileNotFoundError):
                    self._table.io.delete(path)

    def _files_of(self, snapshots: Iterable[Any]) -> dict[str, str]:
        """Returns the paths of all files that the snapshots use, by their names, since paths have several spellings."""
        contents = self._contents
        paths = set()
        manifests: dict[str, Any] = {}
        for snapshot in snapshots:
            if snapshot.manifest_list not in contents:
                contents[snapshot.manifest_list] = snapshot.manifests(self._table.io)
            manifests |= {manifest.manifest_path: manifest for manifest in contents[snapshot.manifest_list]}
            paths.add(snapshot.manifest_list)
        for path, manifest in manifests.items():
            if path not in contents:
                contents[path] = [entry.data_file.file_path for entry in manifest.fetch_manifest_entry(self._table.io)]
            paths.update((path, *contents[path]))
        return {_name(path): path for path in paths}


def _groups_to_rewrite(
    tasks: list[FileScanTask], deleted_counts: Mapping[str, int], size: Callable[[FileScanTask], int], *, purges: bool
) -> list[list[FileScanTask]]:
    """Returns the files that each become one new file."""
    by_partition = defaultdict(list)
    for task in sorted(tasks, key=lambda task: task.file.record_count):
        if size(task) < _FILE_BYTES // 2:
            by_partition[task.file.spec_id, task.file.partition].append(task)
    groups = []
    for small in by_partition.values():
        # A file waits until as many rows have arrived as it has, so that a row is rewritten only a few times.
        while small and small[-1].file.record_count > sum(task.file.record_count for task in small[:-1]):
            small.pop()
        packer = ListPacker(target_weight=_FILE_BYTES, lookback=1, largest_bin_first=False)
        groups += [group for group in packer.pack(small, size) if len(group) > 1]

    merged_files = {task.file for group in groups for task in group}
    for task in tasks:
        deleted_count = deleted_counts[task.file.file_path]
        deleted_max = 1 if purges else _DELETED_SHARE_MAX * task.file.record_count
        if task.file not in merged_files and deleted_count >= deleted_max:
            groups.append([task])
    return groups


def has_offsets(snapshot: Any) -> bool:
    """Returns True if a snapshot's summary has offsets, which shows that a sink wrote it."""
    return bool(snapshot.summary and snapshot.summary[OFFSETS])


def _bytes_in_memory(table: Table) -> Callable[[FileScanTask], int]:
    """Returns a function that estimates a file's size in memory. Compression makes the size on disk a bad measure."""
    size = 0
    rows = 0
    for snapshot in table.snapshots():
        if snapshot.summary and snapshot.summary[ARROW_BYTES]:
            size += int(snapshot.summary[ARROW_BYTES])
            rows += int(snapshot.summary["added-records"] or 0)
    return lambda task: max(task.file.file_size_in_bytes, task.file.record_count * size // max(1, rows))


def _expirable(metadata: Any) -> list[Any]:
    """Returns the old snapshots of the main branch and of sinks, except those of tags and of other branches."""
    history = list(ancestors_of(metadata.current_snapshot(), metadata))
    main = metadata.refs["main"]  # a branch's own limits come before those of its table
    kept_count = max(1, main.min_snapshots_to_keep or int(metadata.properties.get(SNAPSHOTS_KEPT, 100)))
    kept_ms = main.max_snapshot_age_ms or int(metadata.properties.get(_SNAPSHOT_AGE_MS, 0))
    oldest_kept = history[:kept_count][-1].sequence_number
    of_main = {snapshot.snapshot_id for snapshot in history}
    kept = {ref.snapshot_id for ref in metadata.refs.values()}
    if kept_ms:
        cutoff_ms = time.time() * 1000 - kept_ms
        kept |= {snapshot.snapshot_id for snapshot in metadata.snapshots if snapshot.timestamp_ms >= cutoff_ms}
    for name, ref in metadata.refs.items():
        if name != "main" and ref.snapshot_ref_type == "branch":
            head = metadata.snapshot_by_id(ref.snapshot_id)
            kept |= {snapshot.snapshot_id for snapshot in ancestors_of(head, metadata)}
    old = [
        snapshot
        for snapshot in metadata.snapshots
        if snapshot.sequence_number < oldest_kept and snapshot.snapshot_id not in kept
    ]
    return [snapshot for snapshot in old if snapshot.snapshot_id in of_main or has_offsets(snapshot)]


def _states(tasks: Iterable[FileScanTask]) -> set[tuple[str, ...]]:
    """Returns each file together with the delete files that apply to it."""
    return {(task.file.file_path, *sorted(file.file_path for file in task.delete_files)) for task in tasks}


def _name(path: str) -> str:
    return path.rpartition("/")[2]
