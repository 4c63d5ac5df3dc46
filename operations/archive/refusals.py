"""The reasons for which a restore refuses to begin, unless the user accepts them."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime

from ...base.wording import count_of
from ...client.admin import AsyncAdmin
from .manifest import ArchivedTopic, Manifest
from .permissions import has_acls
from .restored import Expiry


async def lost_acls(admin: AsyncAdmin, manifest: Manifest) -> list[str]:
    """Returns the reason if the backup's records were protected by ACLs, and the cluster would show them to anybody."""
    if not manifest.acls or await has_acls(admin) is not None:
        return []
    return [
        f"the backup has {count_of(len(manifest.acls), 'ACL')}, but this cluster checks none, so everybody could read "
        "the records. Set authorizer.class.name for all nodes, or accept that with --without-acls"
    ]


def lost_replicas(new_topics: Iterable[ArchivedTopic], brokers: int) -> Iterator[str]:
    """Yields the reason if a topic would have fewer replicas than before."""
    if topics := [topic for topic in new_topics if topic.replication_factor > brokers]:
        largest = max(topics, key=lambda topic: topic.replication_factor)
        others = f", and {count_of(len(topics) - 1, 'other topic')} had too many as well" if topics[1:] else ""
        yield (
            f"this cluster has {count_of(brokers, 'broker')}, but {largest.name} had {largest.replication_factor} "
            f"replicas{others}. Start more brokers, or accept that with --fewer-replicas"
        )


def emptied_topics(expiring: Mapping[str, Expiry]) -> Iterator[str]:
    """Yields the reason if the retention would delete all records of a topic as soon as it is restored."""
    emptied = [f"{name} ({count_of(total, 'record')})" for name, (count, total) in expiring.items() if count == total]
    if emptied:
        yield (
            f"the retention would at once delete everything in {', '.join(emptied)}. Restore without a retention with "
            "--keep-records, or accept that with --allow-expiry"
        )


def early_clock(manifest: Manifest) -> Iterator[str]:
    """Yields the reason if new schema ids, which count from the time of the restore, could repeat lost ones."""
    now = datetime.now(UTC)
    if now < datetime.fromisoformat(manifest.time):
        yield (
            f"this machine's clock says {now.isoformat(timespec='seconds')}, but the backup is from {manifest.time}, "
            "so a schema id could be given twice. Set the clock, or let ids count from the backup's time with "
            "--use-backup-time"
        )
