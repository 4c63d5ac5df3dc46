"""Decides which differences between the replicas of a partition are wrong. Pure.

Without compaction, all replicas have the same batches. With it, each replica removes records at its own times. Then two
things must hold: replicas that have an offset have the same record there, and if a record is the last with its key on
one replica, and no tombstone, all replicas have it. So a record that some replica lacks is a suspect until a later
record with its key turns up on the replica that has it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from ...proto.digest_pb2 import ROLE_DISPOSABLE, ROLE_VALUE, DigestEntry
from .findings import Finding


class Suspect(NamedTuple):
    """A record that the replicas in `holders` have, and those in `lacking` do not."""

    offset: int
    holders: tuple[int, ...]
    lacking: tuple[int, ...]


class Comparison:
    """Takes the entries of a partition span by span, in the order of the offsets."""

    def __init__(self, *, by_record: bool) -> None:
        self._by_record = by_record
        self._suspects: dict[int, list[Suspect]] = {}  # by the digest of the key

    @property
    def suspect_keys(self) -> int:
        """For how many keys a record is missing on some replica, and not known to be replaced."""
        return len(self._suspects)

    def compare(self, entries: Mapping[int, Iterable[DigestEntry]]) -> Iterator[Finding]:
        """Compares one span. `entries` has those of each replica that could read it."""
        by_offset: dict[int, dict[int, DigestEntry]] = defaultdict(dict)
        for broker, listed in entries.items():
            for entry in listed:
                by_offset[entry.last_offset][broker] = entry
        for offset, held in sorted(by_offset.items()):
            lacking = tuple(broker for broker in entries if broker not in held)
            if len({entry.digest for entry in held.values()}) > 1 or (lacking and not self._by_record):
                yield _difference(offset, held, lacking if not self._by_record else ())
            elif (entry := next(iter(held.values()))).role != ROLE_DISPOSABLE:
                self._replace(entry.key_digest, except_on=lacking)
                if lacking and entry.role == ROLE_VALUE:
                    self._suspects.setdefault(entry.key_digest, []).append(Suspect(offset, tuple(held), lacking))

    def later(self, entries: Iterable[DigestEntry]) -> None:
        """Takes records that were written while the comparison ran. Compaction may already have acted on them."""
        for entry in entries:
            if entry.role != ROLE_DISPOSABLE:
                self._suspects.pop(entry.key_digest, None)

    def suspects(self) -> list[Suspect]:
        """Returns the records that nothing has replaced, in the order of their offsets."""
        return sorted(suspect for listed in self._suspects.values() for suspect in listed)

    def _replace(self, key_digest: int, *, except_on: Collection[int]) -> None:
        """Clears the suspects that a later record with this key replaces.

        It replaces nothing on a replica that lacks it, as after a missed tombstone.
        """
        left = [
            suspect._replace(holders=holders)
            for suspect in self._suspects.pop(key_digest, ())
            if (holders := tuple(broker for broker in suspect.holders if broker in except_on))
        ]
        if left:
            self._suspects[key_digest] = left


def _difference(offset: int, held: Mapping[int, DigestEntry], lacking: Sequence[int]) -> Finding:
    """Names the replicas that differ from the largest group of equal ones."""
    groups: dict[int | None, list[int]] = defaultdict(list)
    for broker, entry in held.items():
        groups[entry.digest].append(broker)
    groups[None] += lacking
    most = max(groups.values(), key=len)
    odd = tuple(sorted({*held, *lacking}.difference(most)))
    first_offset = min(entry.first_offset for entry in held.values())
    return Finding("different", odd, first_offset, offset + 1, tuple(sorted(most)))
