"""Lets a restore point go on without the partitions that cannot be backed up now, such as one without a leader.

Such a partition is *held back*: the restore point repeats what the previous one had of it. That is consistent
only if the partitions that are *tied* to it are held back too (rule B14). Partitions are tied

    by a transaction that has committed since the previous restore point, which would otherwise be torn
    by delays: a record that has left an inbox or a ladder must be in its topic
    by having been held back together, because their ties from that time still count

A queue counts a job as done once it has a copy in the ladder or among the dead letters. If those are held back, the
partition of __consumer_offsets with the queue's progress *follows* them, so that a restored queue runs the job again.
The reverse is not needed, because older progress only repeats jobs.

Other ties are unknown, such as that between the input and the output of a program without transactions. So a restore
point names the last *whole* one, which has held nothing back, and the sweep keeps that one.

Groups may have consumed more of a partition than the restore point has. A restore lowers their offsets to its end
(rule 51).
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from ...cluster.delay_topics import target_of
from ...cluster.group_settings import DEAD_LETTER_TOPIC
from ...cluster.image import MetadataImage
from ...proto.delays import LADDER_SUFFIX
from ...proto.identifiers import TopicId
from ...proto.rounds_pb2 import QueueProgress, Round, RoundPartition, Tail, TiedPartitions
from ..bucket.round_objects import decode_tail
from ..bucket.store import Store
from ..replication.leader_replica import PartitionKey

OLDER_LOG: Final = "lacks records that the bucket has"
"""Ends the reason for holding back such a partition. Later starts read it in the restore point (`older_logs.py`)."""


class EarlierRestorePoint(NamedTuple):
    """The newest restore point in the bucket, with its metadata."""

    state: Round
    image: MetadataImage


def topic_of(name: str) -> str:
    return name.rpartition("-")[0]


def names_in(sets: Iterable[TiedPartitions]) -> set[str]:
    return {name for tied in sets for name in tied.names}


def has_older_log(tied: TiedPartitions) -> bool:
    return tied.reason.endswith(OLDER_LOG)


def older_logs_first(obstacles: Sequence[TiedPartitions], earlier: Round) -> list[TiedPartitions]:
    """Returns the obstacles so that an older log stays the reason, even while its partition has no leader."""
    obstructed = names_in(obstacles)
    lasting = [
        TiedPartitions(names=[name], reason=tied.reason)
        for tied in filter(has_older_log, earlier.held_back)
        for name in tied.names
        if name in obstructed
    ]
    return sorted([*obstacles, *lasting], key=has_older_log, reverse=True)


def entries_of(state: Round) -> dict[PartitionKey, RoundPartition]:
    return {(entry.topic_id, entry.partition): entry for entry in state.partitions}


def delay_ties(image: MetadataImage) -> Iterator[TiedPartitions]:
    """Yields the partitions of each inbox and ladder, together with those of its topic."""
    for name, topic in image.topics.items():
        target = image.topics.get(target_of(image, name) or "")
        if target is not None:
            names = [f"{tied.name}-{number}" for tied in (topic, target) for number in range(len(tied.partitions))]
            yield TiedPartitions(names=names)


def queue_followers(progress: Sequence[QueueProgress], images: Iterable[MetadataImage]) -> dict[str, set[str]]:
    """Returns, for each ladder and dead-letter topic, the partitions with the progress of the queues that use it."""
    followers: defaultdict[str, set[str]] = defaultdict(set)
    for image in images:
        for queue in progress:
            if source := image.topic_names.get(TopicId(bytes=queue.topic_id)):
                followers[source + LADDER_SUFFIX].add(queue.stored_in)
            if dead_letter_topic := image.group_overrides(queue.group_id).get(DEAD_LETTER_TOPIC):
                followers[dead_letter_topic.strip()].add(queue.stored_in)
    return followers


def with_tied(
    obstacles: Sequence[TiedPartitions], ties: Iterable[TiedPartitions], followers: Mapping[str, set[str]]
) -> list[TiedPartitions]:
    """Extends the obstacles by all that is tied to them, however indirectly. No partition is returned twice.

    :param followers: by topic, the partitions that are held back with any of its own
    """
    neighbors: defaultdict[str, set[str]] = defaultdict(set)
    for tied in (*obstacles, *ties):
        for name in tied.names:
            neighbors[name].add(tied.names[0])
            neighbors[tied.names[0]].add(name)

    held_back = []
    seen = set()
    for cause in obstacles:
        names = []
        pending = list(cause.names)
        while pending:
            name = pending.pop()
            if name not in seen:
                seen.add(name)
                names.append(name)
                pending += neighbors[name]
                pending += followers.get(topic_of(name), ())
        if names:
            held_back.append(TiedPartitions(names=sorted(names), reason=cause.reason))
    return held_back


def repeat_held_back(state: Round, image: MetadataImage, earlier: EarlierRestorePoint) -> MetadataImage:
    """Gives the partitions in `state.held_back` their earlier entries. Returns the metadata with their earlier objects.

    A partition that is newer than the earlier restore point is empty.
    """
    state.whole_time_ms = earlier.state.whole_time_ms or earlier.state.time_ms
    names = names_in(state.held_back)
    entries = entries_of(state)
    earlier_entries = entries_of(earlier.state)
    remote_logs = dict(image.remote_logs)
    for topic, partition in image.partitions():
        name = f"{topic.name}-{partition.partition}"
        if name not in names:
            continue
        key = partition.topic_id.bytes, partition.partition
        entry = entries.get(key) or state.partitions.add()
        entry.CopyFrom(earlier_entries.get(key) or RoundPartition(topic_id=key[0], partition=key[1]))
        entry.held_since_ms = entry.held_since_ms or earlier.state.time_ms

        remote_logs.pop(partition.topic_id_partition, None)
        if (record := earlier.image.remote_logs.get(partition.topic_id_partition)) is not None:
            remote_logs[partition.topic_id_partition] = record
    return replace(image, remote_logs=remote_logs)


async def held_back_pieces(store: Store, state: Round, earlier: Round) -> AsyncIterator[Tail.Piece]:
    """Yields what the earlier tails have of the held-back partitions, so that a full restore point can copy it.

    :raises BucketError: a tail cannot be read.
    """
    incomplete = {
        key: entry
        for key, entry in entries_of(state).items()
        if entry.held_since_ms and entry.tails_offset < entry.end_offset
    }
    for tail in earlier.tails:
        if not any(entry.first_round <= tail.round for entry in incomplete.values()):
            continue
        for piece in decode_tail(tail, await store.get(tail.key)).pieces:
            key = piece.topic_id, piece.partition
            if key in incomplete and incomplete[key].first_round <= tail.round:
                yield piece
                if piece.end_offset >= incomplete[key].end_offset:
                    del incomplete[key]
