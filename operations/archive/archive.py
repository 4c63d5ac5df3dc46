"""The directory of a backup: what is in it, and how its files are written and read."""

import base64
import errno
import json
import os
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from itertools import chain
from pathlib import Path
from typing import Any, Final

from ...base.operating_system import lock_file, sync_fully
from ...base.text_files import read_text
from ...client.admin.security import StoredCredential
from ...client.consumer_record import RetryRecord
from ...client.structs import ConsumerRecord
from ...proto.errors import KafkaConfigurationError, KafkaError
from ...proto.identifiers import NONE_ID, TopicPartition
from ...proto.records.batch import (
    HEADER_SIZE,
    OFFSET_DELTA_MAX,
    RecordBatchHeader,
    batches,
    check_batch,
    parse_header,
    set_offset_and_epoch,
)
from ...proto.records.codec import (
    DecodedRecord,
    build_batch,
    compression_number,
    new_builder,
    read_batch,
    set_producer,
)
from .confinement import check_plain, check_tree
from .manifest import ArchivedTopic, Damage, Manifest, manifest_text, read_manifest
from .retries import Run, runs_by_headers, with_retry_flag
from .scan import DamagedPart, IntactBatch, belongs_to, scan_file

MANIFEST: Final = "cluster.json"
_MANIFEST_COPY: Final = "topics/cluster.json~"
"""No topic can have this name."""
CREDENTIALS: Final = "credentials.json"
_LOCK: Final = "lock"
_KEYS: Final = ("salt", "stored_key", "server_key")
BATCH_BYTES: Final = 512 * 1024
_FILE_BYTES: Final = 1024 * 1024 * 1024
_UNFINISHED: Final = ".part"
_DAMAGED: Final = ".damaged"
_BLOCK_BYTES: Final = 4096


class Archive:
    """One directory."""

    def __init__(self, folder: Path) -> None:
        self.folder: Final = folder
        self.manifest_damage: str | None = None
        """What `read` has found wrong with the manifest, and has worked around."""

    def read(self) -> Manifest | None:
        """Returns the manifest, or None if there is no backup yet.

        :raises KafkaConfigurationError: neither the manifest nor its copy is read, or the directory has links
        """
        check_plain(self.folder / MANIFEST, self.folder / CREDENTIALS)
        check_tree(self.folder / "topics")
        path = self.folder / MANIFEST
        copy_path = self.folder / _MANIFEST_COPY
        manifest = None
        refusal = None
        try:
            manifest, is_intact = read_manifest(path)
            if is_intact:
                return manifest
        except KafkaConfigurationError as error:
            refusal = error
        with suppress(KafkaConfigurationError):
            copy, is_intact = read_manifest(copy_path)
            if is_intact:
                self.manifest_damage = f"{path} is damaged or missing, so its copy {copy_path} was used."
                return copy
        if refusal is not None:
            raise refusal
        if manifest is not None:
            self.manifest_damage = f"{path} was changed or is damaged. Check the settings and ACLs that it has."
        return manifest

    def check_empty(self) -> None:
        """Checks that the directory is missing or empty, apart from the lock.

        :raises KafkaConfigurationError: the directory has files
        """
        if self.folder.exists() and any(path.name != _LOCK for path in self.folder.iterdir()):
            raise KafkaConfigurationError(
                f"{self.folder} has other files; choose an empty directory, or one with a backup"
            )

    def create(self) -> None:
        """Makes the directory, for its owner only: records may be secret."""
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Keeps other backups out: two at once would replace each other's files.

        :raises KafkaConfigurationError: there is one
        """
        check_plain(self.folder / _LOCK)
        with open(os.open(self.folder / _LOCK, os.O_RDWR | os.O_CREAT, 0o600), "wb") as file:
            try:
                lock_file(file.fileno())
            except BlockingIOError:
                raise KafkaConfigurationError(
                    f"another backup is writing to {self.folder}; try again when it has finished"
                ) from None
            except OSError as error:
                if error.errno not in (errno.ENOLCK, errno.ENOTSUP):  # some network file systems have no locks
                    raise
            yield

    def write(self, manifest: Manifest) -> None:
        """Replaces the manifest atomically, and keeps a copy beside the records, which are useless without it."""
        text = manifest_text(manifest)
        _write_atomically(self.folder / MANIFEST, text)
        if (self.folder / _MANIFEST_COPY).parent.is_dir():
            check_plain((self.folder / _MANIFEST_COPY).parent)
            _write_atomically(self.folder / _MANIFEST_COPY, text)

    def read_credentials(self) -> list[StoredCredential]:
        """Returns the saved credentials, or an empty list if the backup has none.

        :raises KafkaConfigurationError: they cannot be read
        """
        path = self.folder / CREDENTIALS
        check_plain(path)
        try:
            return [
                StoredCredential(
                    str(entry["user"]),
                    str(entry["mechanism"]),
                    int(entry["iterations"]),
                    *(base64.b64decode(entry[key], validate=True) for key in _KEYS),
                )
                for entry in json.loads(read_text(path, KafkaConfigurationError))
            ]
        except FileNotFoundError:
            return []
        except ValueError, KeyError, TypeError, OverflowError, RecursionError, OSError:
            raise KafkaConfigurationError(f"{path} has no credentials of klamm") from None  # and shows none of them

    def write_credentials(self, credentials: Iterable[StoredCredential]) -> None:
        """Replaces those of an earlier backup. Without any, there is no file: old passwords must not come back."""
        path = self.folder / CREDENTIALS
        entries = []
        for credential in credentials:
            entry = asdict(credential)
            entries.append(entry | {key: base64.b64encode(entry[key]).decode() for key in _KEYS})
        if entries:
            _write_atomically(path, json.dumps(entries, indent=2) + "\n")
        else:
            path.unlink(missing_ok=True)

    def sizes_bytes(self, topic: ArchivedTopic) -> list[int]:
        """Returns the current size of each partition's files."""
        return [self.partition_of(topic, number).size_bytes() for number in range(topic.partitions)]

    def lacks_files(self, topic: ArchivedTopic) -> bool:
        """Returns True if a backup has written more than is there, as in a copy of the directory that was truncated."""
        return any(now < then for now, then in zip(self.sizes_bytes(topic), topic.sizes_bytes, strict=False))

    def partition(self, folder: str, partition: int) -> ArchivedPartition:
        """Returns the files of a partition, given the folder of its topic."""
        return ArchivedPartition(self.folder / "topics" / folder / str(partition))

    def partition_of(self, topic: ArchivedTopic, partition: int) -> ArchivedPartition:
        """Returns the files of a partition, knowing which there should be, where they end, and whose they are."""
        folder = self.folder / "topics" / topic.folder / str(partition)
        return ArchivedPartition(folder, topic.file_ends.get(str(partition)), topic.owner_id(partition))

    def damage(self, topic: ArchivedTopic) -> list[Damage]:
        """Returns all offsets that the files of a topic have lost. Reads them all."""
        damaged = [
            Damage(number, path.name, part.first_offset, part.end_offset)
            for number in range(topic.partitions)
            for path, _, parts in self.partition_of(topic, number).scan()
            for part in parts
            if isinstance(part, DamagedPart) and part.first_offset != part.end_offset
        ]
        return sorted(
            [*topic.lost, *(damage for damage in damaged if damage not in topic.lost)], key=lambda damage: damage[:3]
        )

    def offsets(self, topic: ArchivedTopic, partition: int, *, with_deleted: bool = True) -> range:
        """Returns the start and the end of a partition's log after a restore.

        Not every offset between them has a record. Without `with_deleted`, it has the start that the last backup saw.
        """
        files = self.partition_of(topic, partition)
        start, end = (next(iter(offsets[partition:]), 0) for offsets in (topic.start_offsets, topic.end_offsets))
        end = max(start, end, files.end_offset() or 0)
        if with_deleted:
            start = min([start, *(int(path.stem) for path in files.files())])
        return range(start, end)

    def scheduled_runs(self, ladder: ArchivedTopic, queues: Collection[str]) -> Iterator[Run]:
        """Yields the delayed records and the retries that were waiting for a topic with these queues."""
        for run in self.partition_of(ladder, 0).runs(0):
            yield from runs_by_headers(run.records, queues) if ladder.has_unmarked_retries else [run]

    def drop_files(self, topic: ArchivedTopic, below: int, save: Callable[[ArchivedTopic], None]) -> None:
        """Deletes the files of a ladder that begin below this offset, after `save` has taken them off the manifest."""
        ends = {name: end for name, end in topic.file_ends["0"].items() if end > below}
        save(topic := replace(topic, file_ends={"0": ends}, sizes_bytes=(), has_unmarked_retries=False))
        for path in self.partition_of(topic, 0).files():
            if int(path.stem) < below:
                path.unlink()

    def with_file_ends(self, topic: ArchivedTopic) -> ArchivedTopic:
        """Notes where the files end that the manifest does not know yet."""
        ends = {str(number): self.partition_of(topic, number).file_ends() for number in range(topic.partitions)}
        return replace(topic, file_ends=ends)


class ArchivedPartition:
    """The records of one partition, in files that are named after their first offset. A finished file changes only
    when it is repaired, or gets the records of a transaction that has committed since.
    """

    def __init__(self, folder: Path, file_ends: Mapping[str, int] | None = None, owner_id: int = NONE_ID) -> None:
        self._folder = folder
        self._owner_id = owner_id
        self._file_ends = file_ends or {}
        self._replaced: Path | None = None
        self.end_offset_written: int | None = None
        """The offset after the last record that was added."""
        self._file: Any = None
        self._path = folder
        self._builder: Any = None
        self._base_offset = 0
        self._leader_epoch = 0
        self._are_retries = False

    def files(self) -> list[Path]:
        """Returns the finished files in order, without those that somebody has added from another partition."""
        paths = sorted(path for path in self._folder.glob("*.log") if path.stem.isdecimal())
        return [path for path in paths if path.name in self._file_ends or not self._is_foreign(path)]

    def _is_foreign(self, path: Path) -> bool:
        if self._owner_id == NONE_ID:
            return False
        self._check_plain(path)
        with suppress(OSError, KafkaError), path.open("rb") as file:  # damage is for `scan` to find
            if len(header := file.read(HEADER_SIZE)) == HEADER_SIZE:
                size_bytes = min(parse_header(header).size_bytes, os.fstat(file.fileno()).st_size)
                first = check_batch(header + file.read(max(size_bytes - HEADER_SIZE, 0)), 0)
                return not belongs_to(first, self._owner_id)
        return False

    def size_bytes(self) -> int:
        """Returns the size of the finished files, which are compressed."""
        return sum(path.stat().st_size for path in self.files())

    def path_at(self, offset: int) -> Path:
        """Returns the path of a file that begins at this offset."""
        return self._folder / f"{offset:020d}.log"

    def scan(
        self, *, backwards: bool = False, known: bool = True
    ) -> Iterator[tuple[Path, bytes, list[IntactBatch | DamagedPart]]]:
        """Yields each file, even a missing one, with its bytes and parts. Without `known`, only those that the
        manifest does not have yet.
        """
        paths = sorted({*self.files(), *(self._folder / name for name in self._file_ends)})
        firsts = [int(path.stem) for path in paths]
        files = list(zip(paths, firsts, [*firsts[1:], None], strict=False))
        for path, first_offset, next_file_offset in reversed(files) if backwards else files:
            if known or path.name not in self._file_ends:
                self._check_plain(path)
                data = _readable_bytes(path)
                end_offset = self._file_ends.get(path.name)
                yield path, data, scan_file(data, first_offset, end_offset, next_file_offset, self._owner_id)

    def _check_plain(self, path: Path) -> None:
        """Checks for links before each file is used, because one may have been created since `Archive.read`."""
        check_plain(self._folder.parent.parent, self._folder.parent, self._folder, path)

    def file_ends(self) -> dict[str, int]:
        """Returns the offset after the last record of each file. Left out if it is not known, because of damage."""
        lasts = {path.name: parts[-1] for path, _, parts in self.scan(known=False)}
        new = {name: last.header.next_offset for name, last in lasts.items() if isinstance(last, IntactBatch)}
        return {**self._file_ends, **new}

    def file_offsets(self) -> dict[Path, range]:
        """Returns the offsets that each file stands for, in order. See `file_ends`."""
        ends = {self._folder / name: end for name, end in sorted(self.file_ends().items())}
        return {path: range(int(path.stem), end) for path, end in ends.items()}

    def end_offset(self) -> int | None:
        """Returns the offset after the last intact record, or None if there is none."""
        last = self.last_record()
        return None if last is None else last[0].offset + 1

    def free_offset(self) -> int:
        """Returns an offset after those of all files, even damaged and missing ones."""
        return max([0, *self.file_ends().values(), *(int(path.stem) + 1 for path in self.files())])

    def last_record(self) -> tuple[DecodedRecord, int] | None:
        """Returns the last intact record, with its leader epoch. None if there is none."""
        for _, data, parts in self.scan(backwards=True):
            for part in reversed(parts):
                if isinstance(part, IntactBatch):
                    return list(_records_of(data, part))[-1], part.header.partition_leader_epoch
        return None

    def batches(self, since: int = 0) -> Iterator[list[DecodedRecord]]:
        """Yields the records of each intact batch, in order, from this offset on."""
        return (run.records for run in self.runs(since))

    def runs(self, since: int) -> Iterator[Run]:
        """Like `batches`, but also says which of them have retries."""
        for data, batch in self._intact_batches():
            if batch.header.next_offset > since:
                records = [record for record in _records_of(data, batch) if record.offset >= since]
                yield Run(records, batch.header.has_retries)

    def records(self, since: int = 0) -> Iterator[DecodedRecord]:
        """Yields the intact records, in order, from this offset on."""
        return chain.from_iterable(self.batches(since))

    def batch_sizes(self, since: int) -> list[tuple[int, int]]:
        """Returns how many records from this offset on each intact batch has, and about how many bytes they take."""
        sizes = []
        for data, batch in self._intact_batches():
            if count := _count_in(data, batch, range(since, batch.header.next_offset)):
                sizes.append((count, max(1, batch.header.size_bytes * count // batch.header.record_count)))
        return sizes

    def count_records(self, ranges: Collection[range]) -> dict[range, int]:
        """Returns the number of intact records in each range of offsets. It reads no further than they reach."""
        counts = dict.fromkeys(ranges, 0)
        if wanted := [offsets for offsets in ranges if offsets]:
            end = max(offsets.stop for offsets in wanted)
            for data, batch in self._intact_batches():
                if batch.header.base_offset >= end:
                    break
                for offsets in wanted:
                    counts[offsets] += _count_in(data, batch, offsets)
        return counts

    def _intact_batches(self) -> Iterator[tuple[bytes, IntactBatch]]:
        """Yields each intact batch, in order, with the content of its file."""
        for _, data, parts in self.scan():
            yield from ((data, part) for part in parts if isinstance(part, IntactBatch))

    def records_in(self, path: Path, partition: TopicPartition) -> Iterator[ConsumerRecord]:
        """Yields the records of one file, which must be intact, in the form that `add` takes."""
        self._check_plain(path)
        data = path.read_bytes()
        for position, header in batches(data):
            for record in _records_of(data, IntactBatch(position, header)):
                yield consumer_record(partition, header, record)

    # --- writing ---

    @property
    def _unfinished(self) -> Path:
        return Path(f"{self._path}{_UNFINISHED}")

    def add(self, record: ConsumerRecord) -> None:
        """Adds the next record. Call `finish` after the last one."""
        epoch = record.leader_epoch or 0
        is_retry = isinstance(record, RetryRecord)
        is_alike = epoch == self._leader_epoch and is_retry == self._are_retries
        if self._builder is None or not is_alike or not self._append(record):
            self._write_batch()
            self._builder = new_builder(BATCH_BYTES)
            self._base_offset = record.offset
            self._leader_epoch = epoch
            self._are_retries = is_retry
            self._append(record)
        self.end_offset_written = record.offset + 1

    def add_batch(self, batch: bytes) -> None:
        """Adds an intact batch of a file that is being replaced."""
        self._write_batch()
        header = parse_header(batch)
        self._write(batch, header.base_offset)
        self.end_offset_written = header.next_offset

    @contextmanager
    def replacing(self, path: Path) -> Iterator[ArchivedPartition]:
        """Yields a writer whose records take the place of this file at the end, unless there is an error."""
        writer = ArchivedPartition(self._folder, owner_id=self._owner_id)
        writer._replaced = path
        try:
            yield writer
            writer.finish()
            if writer.end_offset_written is None:
                path.unlink(missing_ok=True)
        finally:
            writer.abandon()

    def keep_damaged(self, path: Path, data: bytes) -> None:
        """Keeps the content of a file that is about to be replaced, under a name that no command reads."""
        if data:
            self._check_plain(path)
            with open(_create_private(Path(f"{path}{_DAMAGED}")), "wb") as file:
                file.write(data)

    def _append(self, record: ConsumerRecord) -> bool:
        if record.offset - self._base_offset > OFFSET_DELTA_MAX:
            return False
        added = self._builder.append(
            record.offset - self._base_offset, record.timestamp, record.key, record.value, record.headers
        )
        return added is not None

    def _write_batch(self) -> None:
        if self._builder is None:
            return
        batch = build_batch(self._builder, compression_number("zstd"))
        if self._are_retries:
            batch = with_retry_flag(batch)
        set_producer(batch, self._owner_id, NONE_ID, NONE_ID)
        set_offset_and_epoch(batch, self._base_offset, self._leader_epoch)
        self._builder = None
        self._write(batch, self._base_offset)

    def _write(self, batch: bytes | bytearray, base_offset: int) -> None:
        if self._file is None:
            self._check_plain(self._folder)
            _create_private_folder(self._folder)
            self._path = self._replaced or self.path_at(base_offset)
            self._file = os.fdopen(_create_private(self._unfinished), "wb")
        self._file.write(batch)
        if self._file.tell() >= _FILE_BYTES and self._replaced is None:
            self._close()

    def finish(self) -> None:
        """Makes the records that were added a part of the backup."""
        self._write_batch()
        self._close()

    def _close(self) -> None:
        if self._file is not None:
            self._file.flush()
            sync_fully(self._file.fileno())
            self._file.close()
            self._unfinished.replace(self._path)
            self._file = None

    def abandon(self) -> None:
        """Removes what was not finished."""
        if self._file is not None:
            self._file.close()
            self._unfinished.unlink()
            self._file = self._builder = None


def consumer_record(partition: TopicPartition, header: RecordBatchHeader, record: DecodedRecord) -> ConsumerRecord:
    """Returns a decoded record as a consumer would, with the fields that a backup keeps."""
    kind = RetryRecord if header.has_retries else ConsumerRecord
    return kind(
        *partition,
        header.partition_leader_epoch,
        record.offset,
        record.timestamp,
        record.timestamp_type,
        record.key,
        record.value,
        record.headers,
        None,
        NONE_ID,
        NONE_ID,
        NONE_ID,
    )


def _records_of(data: bytes, batch: IntactBatch) -> Iterable[DecodedRecord]:
    return read_batch(data[batch.position : batch.position + batch.header.size_bytes])


def _count_in(data: bytes, batch: IntactBatch, offsets: range) -> int:
    """Returns how many records of a batch have one of these offsets. It decodes the batch only if it must."""
    header = batch.header
    if header.next_offset <= offsets.start or offsets.stop <= header.base_offset:
        return 0
    if offsets.start <= header.base_offset and header.next_offset <= offsets.stop:
        return header.record_count
    return sum(record.offset in offsets for record in _records_of(data, batch))


def _readable_bytes(path: Path) -> bytes:
    """Returns the content of a file, with zeros for unreadable blocks. A missing file counts as empty."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""
    except OSError as error:
        if sys.platform == "win32" or error.errno != errno.EIO:  # Windows has no pread
            raise
    data = bytearray()
    with suppress(OSError), path.open("rb", buffering=0) as file:
        for position in range(0, os.fstat(file.fileno()).st_size, _BLOCK_BYTES):
            try:
                data += os.pread(file.fileno(), _BLOCK_BYTES, position)
            except OSError:
                data += bytes(_BLOCK_BYTES)
    return bytes(data)


def _create_private_folder(folder: Path) -> None:
    """Creates a folder and its missing parents. `mkdir(parents=True)` would leave those open to others."""
    if not folder.is_dir():
        _create_private_folder(folder.parent)
        folder.mkdir(mode=0o700, exist_ok=True)


def _create_private(path: Path) -> int:
    """Returns the descriptor of a new file that only its owner can read, whoever may enter the directory."""
    path.unlink(missing_ok=True)  # it may be older, and open to others
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)


def _write_atomically(path: Path, text: str) -> None:
    """Replaces the file, which only its owner can read."""
    unfinished = Path(f"{path}{_UNFINISHED}")
    with open(_create_private(unfinished), "w", encoding="utf-8", newline="\n") as file:
        file.write(text)
        file.flush()
        sync_fully(file.fileno())
    unfinished.replace(path)
