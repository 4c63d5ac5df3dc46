"""Remembers which offsets, settings, ACLs and quotas on Klamm came from the source.

The copier changes or deletes only those, so that it never undoes what somebody has done on Klamm. The ledger holds a
short digest of each value. Like the notes, it is stored in committed offsets. If it is lost, the values that are equal
on both sides are learned again, and the others are left alone.

Committed offsets are deleted with their topic. So what belongs to no partition, such as ACLs, is stored with the
cluster's own topic for offsets, which exists as long as any offset does.
"""

import json
from base64 import b64encode
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from hashlib import blake2b
from itertools import count
from typing import Final, NamedTuple

from ..client.structs import LATEST, OffsetAndMetadata
from ..proto.copy_notes import NOTES
from ..proto.identifiers import TopicPartition
from .source import OFFSETS_TOPIC
from .target import Target, now_ms

type Section = str | TopicPartition
"""A word such as "quotas", or the partition whose groups are meant."""

_GROUP_PREFIX: Final = f"{NOTES}-ledger-"
_PIECE_LENGTH: Final = 4000  # below the default of offset.metadata.max.bytes
_OF_THE_PARTITION: Final = "offsets"
_OF_THE_CLUSTER: Final = TopicPartition(OFFSETS_TOPIC, 0)


class Differences[K, V](NamedTuple):
    """`changes` are the values that Klamm should get, or None for a deletion. `kept` were changed on Klamm."""

    changes: dict[K, V | None]
    kept: list[K]


class Ledger:
    """The values that came from one source. With `overwrites`, all values count as copied. Not for several threads."""

    def __init__(self, cluster_id: str, *, overwrites: bool = False) -> None:
        self._cluster_id = cluster_id
        self._overwrites = overwrites
        self._digests: defaultdict[Section, set[str]] = defaultdict(set)
        self._compared: set[Section] = set()

    def compare[K, V](self, section: Section, theirs: Mapping[K, V], ours: Mapping[K, V]) -> Differences[K, V]:
        """Returns how Klamm differs from the source, and remembers the values that are equal.

        A value that somebody deletes on Klamm stays deleted until the copier starts again.
        """
        their_digests = {key: self._digest(key, value) for key, value in theirs.items()}
        our_digests = {key: self._digest(key, value) for key, value in ours.items()}
        copied = self._digests[section]
        copied &= {*our_digests.values(), *(their_digests.values() if section in self._compared else ())}
        self._compared.add(section)

        differences: Differences[K, V] = Differences({}, [])
        for key in {**theirs, **ours}:
            is_untouched = our_digests[key] in copied if key in ours else their_digests[key] not in copied
            if theirs.get(key) == ours.get(key):
                copied.add(our_digests[key])
            elif is_untouched or self._overwrites:
                differences.changes[key] = theirs.get(key)
            elif key in theirs:
                differences.kept.append(key)
        return differences

    def record[K, V](self, section: Section, changes: Mapping[K, V | None], before: Mapping[K, V]) -> None:
        """Notes that the copier has made these changes to the values `before`."""
        for key, value in changes.items():
            self._digests[section].discard(self._digest(key, before.get(key)))
            if value is not None:
                self._digests[section].add(self._digest(key, value))

    def load(self, target: Target) -> None:
        """Reads what earlier copiers have stored, with whichever partition."""
        texts: defaultdict[TopicPartition, str] = defaultdict(str)
        for number in count():
            commits = target.admin.list_consumer_group_offsets(f"{_GROUP_PREFIX}{number}")
            if not commits:
                break
            for partition, commit in commits.items():
                texts[partition] += commit.metadata

        # A text begins with its time, so the newest one wins. Pieces of an older and longer one may follow it.
        for partition in sorted(texts, key=texts.__getitem__):
            # A copier may have been killed between two pieces, or somebody else has committed for the group.
            with suppress(ValueError, TypeError, AttributeError, RecursionError):
                (_, sections), _ = json.JSONDecoder().raw_decode(texts[partition])
                for name, digests in sections.items():
                    self._digests[partition if name == _OF_THE_PARTITION else name] = set(digests.split())

    def store(self, target: Target, ends: Mapping[TopicPartition, int]) -> None:
        """Stores each section with its partition, and the others with a partition that no deletion of a copy affects.

        :param ends: the end offset of each copy
        """
        ends = {**ends, **target.offsets([_OF_THE_CLUSTER], LATEST)}  # so that monitors see no growing lag
        by_partition: defaultdict[TopicPartition, dict[str, str]] = defaultdict(dict)
        for section, digests in self._digests.items():
            partition, name = (_OF_THE_CLUSTER, section) if isinstance(section, str) else (section, _OF_THE_PARTITION)
            if partition in ends:
                by_partition[partition][name] = " ".join(sorted(digests))

        by_group: defaultdict[str, dict[TopicPartition, OffsetAndMetadata]] = defaultdict(dict)
        for partition, sections in by_partition.items():
            text = json.dumps([now_ms(), sections])
            for number, start in enumerate(range(0, len(text), _PIECE_LENGTH)):
                piece = text[start : start + _PIECE_LENGTH]
                by_group[f"{_GROUP_PREFIX}{number}"][partition] = OffsetAndMetadata(ends[partition], piece)
        for group, commits in by_group.items():
            target.commit(group, commits)

    def _digest(self, key: object, value: object) -> str:
        # With the cluster's id, no other source can take back what this one has given.
        content = f"{self._cluster_id} {key} {value}".encode()
        return b64encode(blake2b(content, digest_size=9).digest()).decode()
