"""The names and the format of the objects from which a cluster is restored (`rounds.proto`). Pure.

The keys and the messages call a restore point a "round". They are stored, so they keep that name.

CLUSTER/rounds/round-NUMBER-TIME-KIND     a `Round`. A `full` one needs no tail of an earlier restore point
CLUSTER/rounds/tail-NUMBER-RANDOM         a `Tail`
CLUSTER/rounds/restored-from-OLD          the `RestorePlan` by which this cluster was made
CLUSTER/rounds/owns-OLD                   it has taken over that cluster, at the time in milliseconds that this holds
CLUSTER/rounds/pinned-by-NEW              that cluster reads the history of its tiered topics here
CLUSTER/markers/BROKER/RANDOM             the brokers recognize their bucket by one of these
CLUSTER/replaced                          another cluster has taken over; this stays for good, in place of the marker
"""

import gzip
import re
import zlib
from collections.abc import Iterable
from typing import Final, NamedTuple

from crc32c import crc32c

from ...cluster.features import FIRST_METADATA_VERSION, METADATA_VERSION
from ...cluster.image import MetadataImage
from ...cluster.records import CONFIG_RESOURCE_BROKER, metadata_version_in
from ...node.settings.secret_settings import is_secret
from ...proto.metadata_pb2 import MetadataRecord
from ...proto.records.batch import Buffer
from ...proto.rounds_pb2 import RestorePlan, Round, RoundTail, Tail
from .store import BucketError, DamagedObjectError

RESTORE_POINTS: Final = "rounds/"
RESTORED_FROM: Final = f"{RESTORE_POINTS}restored-from-"
OWNS: Final = f"{RESTORE_POINTS}owns-"
PINNED_BY: Final = f"{RESTORE_POINTS}pinned-by-"
MARKERS: Final = "markers/"
_RESTORE_POINT: Final = re.compile(
    rf"(?P<cluster_id>[^/]+)/{RESTORE_POINTS}round-(?P<number>\d+)-(?P<time_ms>\d+)-(?P<kind>full|next)"
)
_TAIL: Final = re.compile(rf"[^/]+/{RESTORE_POINTS}tail-(?P<number>\d+)-[0-9a-f]+")
_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS


class RestorePointName(NamedTuple):
    """What the key of a restore point says. The controllers give out each number once."""

    cluster_id: str
    number: int
    time_ms: int
    is_full: bool

    @property
    def key(self) -> str:
        kind = "full" if self.is_full else "next"
        return f"{self.cluster_id}/{RESTORE_POINTS}round-{self.number:020}-{self.time_ms}-{kind}"


def restore_point_names(keys: Iterable[str]) -> list[RestorePointName]:
    """Returns the restore points among these keys. Those of one cluster are in order, oldest first."""
    names = []
    for key in keys:
        if match := _RESTORE_POINT.fullmatch(key):
            is_full = match["kind"] == "full"
            names.append(RestorePointName(match["cluster_id"], int(match["number"]), int(match["time_ms"]), is_full))
    return sorted(names)


def tail_key(prefix: str, number: int, random_part: bytes) -> str:
    return f"{prefix}{RESTORE_POINTS}tail-{number:020}-{random_part.hex()}"


def restore_point_of_tail(key: str) -> int | None:
    """Returns the number of the restore point for which a tail was put, or None if the key is not that of a tail."""
    match = _TAIL.fullmatch(key)
    return int(match["number"]) if match else None


def named_clusters(keys: Iterable[str], cluster_id: str, kind: str) -> list[str]:
    """Returns the clusters that the objects of the kind `RESTORED_FROM`, `OWNS` or `PINNED_BY` name."""
    prefix = f"{cluster_id}/{kind}"
    return sorted(key.removeprefix(prefix) for key in keys if key.startswith(prefix))


def remove_secret(record: MetadataRecord) -> None:
    """Clears the cluster's secret or a secret setting in a record, so that it may go into a bucket.

    The name of a setting stays, for the restore to ask for it. So do the salted hashes of passwords.
    """
    config = record.config
    if record.HasField("cluster"):
        record.cluster.ClearField("secret")
    elif config.resource_type == CONFIG_RESOURCE_BROKER and is_secret(config.key, config.value):
        config.ClearField("value")


def encode(message: Round | RestorePlan) -> bytes:
    return gzip.compress(message.SerializeToString(), compresslevel=1, mtime=0)


def decode[Stored: (Round, RestorePlan)](kind: type[Stored], key: str, data: Buffer) -> Stored:
    """Decodes a stored object.

    :raises DamagedObjectError: it is truncated, or fails its checksum.
    :raises BucketError: its metadata.version is unknown. That is no damage, so callers must not skip the object.
    """
    try:
        message = kind.FromString(zlib.decompress(data, wbits=_GZIP_FORMAT))
    except zlib.error:
        raise DamagedObjectError(f"{key} is damaged") from None
    state = message.round if isinstance(message, RestorePlan) else message
    if not FIRST_METADATA_VERSION <= metadata_version_in(state.records) <= METADATA_VERSION:
        raise BucketError(
            f"{key} was written by another version of Klamm, in a format that this one cannot read. Restore it with "
            "that version, and copy the records into a new cluster with `klamm migrate`"
        )
    return message


def decode_tail(entry: RoundTail, data: Buffer) -> Tail:
    """Decodes a tail.

    :raises DamagedObjectError: it fails its checksum.
    """
    if crc32c(data) != entry.crc:
        raise DamagedObjectError(f"{entry.key} fails its checksum")
    return Tail.FromString(bytes(data))


def image_of(state: Round) -> MetadataImage:
    return MetadataImage.empty().replay(state.records, state.number)
