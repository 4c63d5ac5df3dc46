"""The directory of a backup: what is in it, and how its files are written and read."""

from __future__ import annotations

import base64
import errno
import fcntl
import json
import os
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

from ....proto.access_control import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from ....proto.errors import KafkaConfigurationError, KafkaError
from ....proto.records.batch import RecordBatchHeader, check_batch, parse_header, set_offset_and_epoch
from ....proto.records.codec import DecodedRecord, build_batch, compression_number, new_builder, read_batch
from ...admin.security import ClientQuota, StoredCredential
from ...structs import ConsumerRecord

VERSION: Final = 5
_VERSIONS_READ: Final = (1, 2, 3, 4, 5)
"""Version 1 had no quotas, version 2 no folders of topics, version 3 did not tell whether they are complete, and
version 4 had no leader epochs and did not know the sizes of files."""
LIFETIME_SETTINGS: Final = ("cleanup.policy", "retention.bytes", "retention.ms")
"""They decide which records a topic keeps."""
MANIFEST: Final = "cluster.json"
CREDENTIALS: Final = "credentials.json"
_LOCK: Final = "lock"
_KEYS: Final = ("salt", "stored_key", "server_key")
BATCH_BYTES: Final = 512 * 1024
_FILE_BYTES: Final = 1024 * 1024 * 1024
_UNFINISHED: Final = ".part"


@dataclass(frozen=True, slots=True)
class ArchivedTopic:
    """A topic without its records."""

    name: str
    topic_id: str
    partitions: int
    replication_factor: int
    settings: Mapping[str, str]
    """Those that differ from the cluster's defaults."""
    folder: str
    """The records are there, in `topics`. Usually it has the topic's name."""
    is_complete: bool = True
    """False if the last backup of it was interrupted, or had to leave a partition out."""
    complete_at: str | None = None
    """When the last backup began that left nothing out."""
    sizes_bytes: Sequence[int] = ()
    """Of the files of each partition, after that backup. Less means that some were lost or cut short."""
    end_offsets: Sequence[int] = ()
    """By partition: how far that backup has read, also where it found no record."""
    lifetime: Mapping[str, str] = field(default_factory=dict)
    """The values of `LIFETIME_SETTINGS` that applied, wherever they were set."""
    has_old_offsets: bool = False
    """True if its last backup could not read the offsets of groups, so they are from an earlier one, or missing."""
    may_lack_deletions: bool = False
    """True if compaction may have removed a tombstone before it was copied."""


@dataclass(frozen=True, slots=True)
class Manifest:
    """All but the records."""

    cluster_id: str
    time: str
    topics: list[ArchivedTopic] = field(default_factory=list)
    settings: Mapping[str, str] = field(default_factory=dict)
    """The cluster-wide defaults that somebody has set."""
    groups: Mapping[str, list[tuple[str, int, int]]] = field(default_factory=dict)
    """Topic, partition and committed offset, by group."""
    acls: list[dict[str, Any]] = field(default_factory=list)
    quotas: list[dict[str, Any]] = field(default_factory=list)
    users: list[str] = field(default_factory=list)
    """Only their names. What is stored of their passwords has a file of its own."""

    def access_control_entries(self) -> list[AccessControlEntry]:
        """:raises KeyError: one of `acls` lacks a field, or has an unknown value"""
        return [
            AccessControlEntry(
                ResourceType[entry["resource_type"]],
                PatternType[entry["pattern_type"]],
                entry["name"],
                entry["principal"],
                entry["host"],
                Operation[entry["operation"]],
                Permission[entry["permission"]],
            )
            for entry in self.acls
        ]

    def client_quotas(self) -> list[ClientQuota]:
        """:raises KeyError, TypeError, ValueError: one of `quotas` has another shape"""
        return [ClientQuota(dict(quota["entity"]), dict(quota["limits"])) for quota in self.quotas]


class Archive:
    """One directory."""

    def __init__(self, folder: Path) -> None:
        self.folder: Final = folder

    def read(self) -> Manifest | None:
        """None if there is no backup yet. :raises KafkaConfigurationError: it cannot be read"""
        path = self.folder / MANIFEST
        try:
            content = json.loads(path.read_text(encoding="utf-8"))
            if content.pop("version") not in _VERSIONS_READ:
                raise KafkaConfigurationError(f"{path} is of another version of klamm")
            topics = [ArchivedTopic(**{"folder": topic["name"], **topic}) for topic in content.pop("topics")]
            groups = {name: [(t, p, o) for t, p, o in rows] for name, rows in content.pop("groups").items()}
            manifest = Manifest(topics=topics, groups=groups, **content)
            manifest.access_control_entries()  # a restore would only notice after it has begun
            manifest.client_quotas()
            return manifest
        except FileNotFoundError:
            return None
        except (ValueError, KeyError, TypeError) as error:
            raise KafkaConfigurationError(f"{path} is no backup of klamm: {error}") from error

    def check_empty(self) -> None:
        """:raises KafkaConfigurationError: the directory has files"""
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
        with open(os.open(self.folder / _LOCK, os.O_RDWR | os.O_CREAT, 0o600), "wb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise KafkaConfigurationError(
                    f"another backup is writing to {self.folder}; try again when it has finished"
                ) from None
            except OSError as error:
                if error.errno not in (errno.ENOLCK, errno.ENOTSUP):  # some network file systems have no locks
                    raise
            yield

    def write(self, manifest: Manifest) -> None:
        """Replaces the manifest, or leaves the old one."""
        _write_whole(self.folder / MANIFEST, json.dumps({"version": VERSION, **asdict(manifest)}, indent=2) + "\n")

    def read_credentials(self) -> list[StoredCredential]:
        """Empty if the backup has none. :raises KafkaConfigurationError: they cannot be read"""
        path = self.folder / CREDENTIALS
        try:
            return [
                StoredCredential(
                    str(entry["user"]),
                    str(entry["mechanism"]),
                    int(entry["iterations"]),
                    *(base64.b64decode(entry[key], validate=True) for key in _KEYS),
                )
                for entry in json.loads(path.read_text(encoding="utf-8"))
            ]
        except FileNotFoundError:
            return []
        except (ValueError, KeyError, TypeError):
            raise KafkaConfigurationError(f"{path} has no credentials of klamm") from None  # and shows none of them

    def write_credentials(self, credentials: Iterable[StoredCredential]) -> None:
        """Replaces those of an earlier backup. Without any, there is no file: old passwords must not come back."""
        path = self.folder / CREDENTIALS
        entries = []
        for credential in credentials:
            entry = asdict(credential)
            entries.append(entry | {key: base64.b64encode(entry[key]).decode() for key in _KEYS})
        if entries:
            _write_whole(path, json.dumps(entries, indent=2) + "\n")
        else:
            path.unlink(missing_ok=True)

    def sizes_bytes(self, topic: ArchivedTopic) -> list[int]:
        """Of the files that each partition has now."""
        return [self.partition(topic.folder, number).size_bytes() for number in range(topic.partitions)]

    def lacks_files(self, topic: ArchivedTopic) -> bool:
        """True if a backup has written more than is there, as in a copy of the directory that was cut short."""
        return any(now < then for now, then in zip(self.sizes_bytes(topic), topic.sizes_bytes, strict=False))

    def partition(self, folder: str, partition: int) -> ArchivedPartition:
        """`folder` is that of the topic."""
        return ArchivedPartition(self.folder / "topics" / folder / str(partition))


class ArchivedPartition:
    """The records of one partition, in files that are named after their first offset. Finished files never change."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file: Any = None
        self._path = folder
        self._builder: Any = None
        self._base_offset = 0
        self._leader_epoch = 0

    def files(self) -> list[Path]:
        """The finished ones, in order."""
        return sorted(self._folder.glob("*.log"))

    def size_bytes(self) -> int:
        """Of the finished files, which are compressed."""
        return sum(path.stat().st_size for path in self.files())

    def end_offset(self) -> int | None:
        """The offset after the last record, or None if there is no record. :raises CorruptRecordError: damaged"""
        for path in reversed(self.files()):
            last = None
            for _, header in _headers(path):
                last = header
            if last is not None:
                return last.next_offset
        return None

    def last_record(self) -> tuple[DecodedRecord, int] | None:
        """With its leader epoch, which older backups have as 0. None if there is no record.

        :raises CorruptRecordError: a file is damaged
        """
        for path in reversed(self.files()):
            for position, header in deque(_headers(path), maxlen=1):
                with path.open("rb") as file:
                    file.seek(position)
                    return list(read_batch(file.read(header.size_bytes)))[-1], header.partition_leader_epoch
        return None

    def records(self) -> Iterator[DecodedRecord]:
        """All records in order, with the offsets that they had. :raises CorruptRecordError: a file is damaged"""
        for path in self.files():
            data = path.read_bytes()
            for position, header in _headers(path, data):
                yield from read_batch(data[position : position + header.size_bytes])

    # --- writing ---

    @property
    def _unfinished(self) -> Path:
        return Path(f"{self._path}{_UNFINISHED}")

    def add(self, record: ConsumerRecord) -> None:
        """Adds the next record. Call `finish` after the last one."""
        epoch = record.leader_epoch or 0
        if self._builder is None or epoch != self._leader_epoch or not self._append(record):
            self._write_batch()
            self._builder, self._base_offset, self._leader_epoch = new_builder(BATCH_BYTES), record.offset, epoch
            self._append(record)

    def _append(self, record: ConsumerRecord) -> bool:
        added = self._builder.append(
            record.offset - self._base_offset, record.timestamp, record.key, record.value, record.headers
        )
        return added is not None

    def _write_batch(self) -> None:
        if self._builder is None:
            return
        batch = build_batch(self._builder, compression_number("zstd"))
        set_offset_and_epoch(batch, self._base_offset, self._leader_epoch)
        if self._file is None:
            for folder in (*reversed(self._folder.parents), self._folder):
                folder.mkdir(mode=0o700, exist_ok=True)
            self._path = self._folder / f"{self._base_offset:020d}.log"
            self._file = os.fdopen(_create_private(self._unfinished), "wb")
        self._file.write(batch)
        self._builder = None
        if self._file.tell() >= _FILE_BYTES:
            self._close()

    def finish(self) -> None:
        """Makes the records that were added a part of the backup."""
        self._write_batch()
        self._close()

    def _close(self) -> None:
        if self._file is not None:
            self._file.flush()
            os.fsync(self._file.fileno())
            self._file.close()
            self._unfinished.replace(self._path)
            self._file = None

    def abandon(self) -> None:
        """Removes what was not finished."""
        if self._file is not None:
            self._file.close()
            self._unfinished.unlink()
            self._file = self._builder = None


def _headers(path: Path, data: bytes | None = None) -> Iterator[tuple[int, RecordBatchHeader]]:
    """:raises KafkaError: the file is damaged; names it"""
    data = path.read_bytes() if data is None else data
    position = 0
    try:
        while position < len(data):
            check_batch(data, position)
            header = parse_header(data, position)
            yield position, header
            position += header.size_bytes
    except KafkaError as error:
        raise type(error)(f"{path} is damaged at byte {position}: {error}") from error


def _create_private(path: Path) -> int:
    """Returns the descriptor of a new file that only its owner can read, whoever may enter the directory."""
    path.unlink(missing_ok=True)  # it may be older, and open to others
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)


def _write_whole(path: Path, text: str) -> None:
    """Replaces the file, which only its owner can read."""
    unfinished = Path(f"{path}{_UNFINISHED}")
    with open(_create_private(unfinished), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    unfinished.replace(path)
