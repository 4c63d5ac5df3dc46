"""The manifest of a backup, which has everything except the records, and its format."""

import json
import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from itertools import chain
from pathlib import Path
from typing import Any, Final, NamedTuple

from ...base.text_files import read_text
from ...client.admin.security import ClientQuota
from ...proto.access_control import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from ...proto.delays import BINDING
from ...proto.errors import KafkaConfigurationError
from .confinement import check_names
from .json_shape import check_shape
from .share_groups import ShareRow, snapshot_of

VERSION: Final = 14
"""The format of a backup."""
_READABLE_VERSIONS: Final = (11, 12, 13, VERSION)
"""The older ones lack fields that have defaults. 11 and 12 have `may_lack_deletions` for all partitions of a topic in
place of `stale_partitions`. A directory with any other version is refused.
"""
_MARKS_WAITING_RETRIES: Final = 14
_PARTITIONS_MAX: Final = 1_000_000
"""More than any topic has. It keeps a mistake in the file from filling the memory."""
LIFETIME_SETTINGS: Final = ("cleanup.policy", "retention.bytes", "retention.ms")
"""They decide which records a topic keeps."""


class Damage(NamedTuple):
    """Offsets whose records a file of the backup should have, and does not."""

    partition: int
    file: str
    first_offset: int
    end_offset: int | None  # None: up to the last record, whose offset is not known

    def describe(self, topic: str) -> str:
        """Describes the damage for users."""
        last = "the end" if self.end_offset is None else self.end_offset - 1
        return f"{topic}-{self.partition}: offsets {self.first_offset} to {last} (file {self.file})"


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
    """The start time of the last backup that left nothing out."""
    sizes_bytes: Sequence[int] = ()
    """The size of each partition's files after that backup. Less means that some were lost or truncated."""
    start_offsets: Sequence[int] = ()
    """By partition: where the log began at its last backup. Earlier ones may have copied older records."""
    end_offsets: Sequence[int] = ()
    """By partition: how far the last complete backup has read, also where it found no record."""
    lifetime: Mapping[str, str] = field(default_factory=dict)
    """The values of `LIFETIME_SETTINGS` that applied, wherever they were set."""
    has_old_offsets: bool = False
    """True if its last backup has not saved the offsets of groups, so they are from an earlier one, or missing."""
    stale_partitions: Sequence[int] = ()
    """Those in which compaction may have removed a tombstone before it was copied, until they are copied afresh."""
    fresh_copies: int = 0
    """How often a backup has begun to do that."""
    file_ends: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """By partition and name of the file: the offset after its last record. So the loss of a file can be named."""
    lost: Sequence[Damage] = ()
    """The offsets of damaged files that the cluster no longer had when the files were repaired."""
    stamp: int = 0
    """31 bits that tell its files from those of other topics."""
    open_from: Mapping[str, int] = field(default_factory=dict)
    """By partition: the offset from which the files lack the transactions that were still open. The next backup adds
    those that have committed.
    """
    is_deleted: bool = False
    """True if a backup has seen that the cluster no longer has it."""
    has_unmarked_retries: bool = False
    """True for a ladder that was copied before format 14, whose batches do not say which records are retries."""

    @property
    def is_compacted(self) -> bool:
        return "compact" in self.lifetime.get("cleanup.policy", "")

    def owner_id(self, partition: int) -> int:
        """Returns the id that a partition's batches carry in the producer id field, where their checksum covers it."""
        return self.stamp << 32 | partition

    def with_stale(self, partitions: Iterable[int]) -> ArchivedTopic:
        """Notes that these partitions must be copied afresh."""
        return replace(self, stale_partitions=sorted({*self.stale_partitions, *partitions}))

    def with_file_end(self, partition: int, name: str, end_offset: int | None) -> ArchivedTopic:
        """Notes where a file ends; None if it is gone for good."""
        ends = {file: end for file, end in self.file_ends.get(str(partition), {}).items() if file != name}
        ends |= {} if end_offset is None else {name: end_offset}
        return replace(self, file_ends={**self.file_ends, str(partition): ends})


@dataclass(frozen=True, slots=True)
class Manifest:
    """Everything in a backup except the records."""

    cluster_id: str
    time: str
    topics: list[ArchivedTopic] = field(default_factory=list)
    settings: Mapping[str, str] = field(default_factory=dict)
    """The cluster-wide defaults that somebody has set."""
    groups: Mapping[str, list[tuple[str, int, int]]] = field(default_factory=dict)
    """Topic, partition and committed offset, by group."""
    acls: list[dict[str, str]] = field(default_factory=list)
    quotas: list[dict[str, Any]] = field(default_factory=list)
    users: list[str] = field(default_factory=list)
    """Only their names. What is stored of their passwords has a file of its own."""
    group_settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    share_groups: Mapping[str, list[ShareRow]] = field(default_factory=dict)
    hidden_topics: int = 0
    """How many the last backup lacks because its user could not describe them, if it was one of the whole cluster."""
    hidden_groups: int = 0
    offset_metadata: Mapping[str, list[tuple[str, int, str]]] = field(default_factory=dict)
    """Topic, partition and the text that was committed with the offset, by group. Empty ones are left out."""

    def access_control_entries(self) -> list[AccessControlEntry]:
        """Returns the saved ACLs.

        :raises KeyError: one of `acls` lacks a field, or has an unknown value
        """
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

    def groups_that_read(self, topics: Collection[str]) -> set[str]:
        """Returns the ids of the consumer groups and share groups that have offsets in one of these topics."""
        saved: dict[str, Sequence[Sequence[Any]]] = {**self.groups, **self.share_groups}
        return {group_id for group_id, rows in saved.items() if any(row[0] in topics for row in rows)}

    def client_quotas(self) -> list[ClientQuota]:
        """Returns the saved quotas.

        :raises KeyError, TypeError, ValueError: one of `quotas` has another shape
        """
        return [ClientQuota(dict(quota["entity"]), dict(quota["limits"])) for quota in self.quotas]


def manifest_text(manifest: Manifest) -> str:
    """Returns the content of the manifest's file."""
    content = {"version": VERSION, **asdict(manifest)}
    return json.dumps(content | {"checksum": _checksum(content)}, indent=2) + "\n"


def read_manifest(path: Path) -> tuple[Manifest | None, bool]:
    """Returns None if there is no file, and whether its checksum is right.

    :raises KafkaConfigurationError: it cannot be read
    """
    try:
        content = json.loads(read_text(path, KafkaConfigurationError))
        check_shape(content, dict[str, Any], "the file")
        checksum = content.pop("checksum", None)
        is_intact = checksum == _checksum(content)
        if (version := content.pop("version")) not in _READABLE_VERSIONS:
            raise KafkaConfigurationError(
                f"{path} was written by another version of Klamm. Restore it with that version, and make new backups "
                "in another directory"
            )
        check_shape(content, Manifest, "")
        topics = [_topic_of(topic, version) for topic in content.pop("topics")]
        groups = {name: [(t, p, o) for t, p, o in rows] for name, rows in content.pop("groups").items()}
        shares = {name: [(t, p, o, r) for t, p, o, r in rows] for name, rows in content.pop("share_groups").items()}
        texts = {name: [(t, p, m) for t, p, m in rows] for name, rows in content.pop("offset_metadata", {}).items()}
        manifest = Manifest(topics=topics, groups=groups, share_groups=shares, offset_metadata=texts, **content)
        _check_values(manifest)
        return manifest, is_intact
    except FileNotFoundError, NotADirectoryError:
        return None, False
    except KafkaConfigurationError:
        raise
    except KeyError as error:
        raise KafkaConfigurationError(f"{path} is not a Klamm backup: {error} is missing or unknown") from error
    except (ValueError, TypeError, RecursionError) as error:
        raise KafkaConfigurationError(f"{path} is not a Klamm backup: {error}") from error
    except OSError as error:
        raise KafkaConfigurationError(f"{path} cannot be read: {error.strerror}") from error


def _topic_of(fields: dict[str, Any], version: int) -> ArchivedTopic:
    if version < _MARKS_WAITING_RETRIES and fields["settings"].get(BINDING):
        fields["has_unmarked_retries"] = True
    if fields.pop("may_lack_deletions", False):
        fields["stale_partitions"] = list(range(min(fields["partitions"], _PARTITIONS_MAX)))
    return ArchivedTopic(**{**fields, "lost": [Damage(*row) for row in fields["lost"]]})


def _check_values(manifest: Manifest) -> None:
    """Checks what the types do not say. A backup or a restore would only notice it after it has begun.

    :raises KeyError, TypeError, ValueError: a value cannot be used
    """
    _check_time(manifest.time, "time")
    for topic in manifest.topics:
        check_names(topic.folder, (name for ends in topic.file_ends.values() for name in ends))
        if not 0 <= topic.owner_id(0) < 2**63:
            raise ValueError("a stamp is out of range")
        if not (0 < topic.partitions < 2**31 and 0 < topic.replication_factor < 2**15):
            raise ValueError(f"{topic.name} has an impossible number of partitions or replicas")
        if topic.complete_at is not None:
            _check_time(topic.complete_at, f"complete_at of {topic.name}")
    for row in chain.from_iterable(manifest.share_groups.values()):
        snapshot_of(row)
    manifest.access_control_entries()
    for index, quota in enumerate(manifest.quotas):
        check_shape([quota["entity"], quota["limits"]], ClientQuota, f"quotas[{index}]")


def _check_time(text: str, where: str) -> None:
    with suppress(ValueError):
        if datetime.fromisoformat(text).tzinfo is not None:
            return
    raise ValueError(f"{where} must be a time with its zone, such as 2030-01-31T12:00:00+00:00")


def _checksum(content: Mapping[str, Any]) -> int:
    return zlib.crc32(json.dumps(content, sort_keys=True).encode())
