"""The quota for changes of topics: `controller_mutation_rate`, in created and deleted partitions a second (KIP-599).

It is kept by the active controller, so it holds for the whole cluster. A new one begins with full buckets.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from ..cluster.image import MetadataImage
from ..cluster.security.quotas import CONTROLLER_MUTATION_RATE, QuotaEntity, quota_of_client
from ..node.security.rates import TokenBucket
from ..proto.command_pb2 import Command, CommandResponse
from ..proto.errors import ErrorCode
from ..proto.identifiers import TopicId

BUCKETS_MAX: Final = 10_000


class Charge(NamedTuple):
    """The amount that one command was charged against a quota."""

    refused_ms: int = 0  # for how long the client must wait before it may send the command; 0: it is carried out
    counts: tuple[int, ...] = ()  # partitions, for each topic of the command
    bucket: TokenBucket | None = None
    rate: float = 0.0

    def settle(self, response: CommandResponse, now_ms: int) -> int:
        """Gives back what was taken for topics that were refused. Returns for how long the client is over its quota.

        If the outcome is unknown, all of them count.
        """
        if self.bucket is None:
            return self.refused_ms
        if response.error_code not in (ErrorCode.NONE, ErrorCode.REQUEST_TIMED_OUT):
            unchanged = sum(self.counts)
        else:
            kind = response.WhichOneof("response")
            outcomes = () if kind is None else getattr(response, kind).topics
            unchanged = sum(count for count, topic in zip(self.counts, outcomes, strict=False) if topic.error_code)
        self.bucket.take(-unchanged, self.rate, now_ms)
        return self.bucket.pause_ms(self.rate, now_ms)


FREE: Final = Charge()


class MutationQuota:
    """How much the clients of a cluster have changed lately."""

    def __init__(self) -> None:
        self._buckets: dict[QuotaEntity, TokenBucket] = {}

    def charge(self, command: Command, image: MetadataImage, now_ms: int, partitions_default: int) -> Charge:
        """Counts a command before it is carried out, unless it must wait and `refuses_excess` is set: then it must not
        be carried out.
        """
        if not image.quotas or not command.principal:
            return FREE
        user = command.principal.partition(":")[2]
        quota = quota_of_client(image.quotas, user, command.client_id, CONTROLLER_MUTATION_RATE)
        counts = tuple(_partitions(command, image, partitions_default)) if quota is not None else ()
        if quota is None or not any(counts):
            return FREE
        sharers, rate = quota
        bucket = self._bucket(sharers, rate, now_ms)
        pause_ms = bucket.pause_ms(rate, now_ms)
        if pause_ms and command.refuses_excess:
            return Charge(pause_ms)
        bucket.take(sum(counts), rate, now_ms)
        return Charge(0, counts, bucket, rate)

    def _bucket(self, sharers: QuotaEntity, rate: float, now_ms: int) -> TokenBucket:
        bucket = self._buckets.get(sharers)
        if bucket is None:
            if len(self._buckets) >= BUCKETS_MAX:
                self._buckets.pop(next(iter(self._buckets)))  # the oldest; it starts full if it is needed again
            bucket = self._buckets[sharers] = TokenBucket()
        return bucket


def _partitions(command: Command, image: MetadataImage, default: int) -> Iterator[int]:
    """Yields how many partitions each topic in the command gets or loses. One that is only checked changes nothing."""
    kind = command.WhichOneof("command")
    if kind == "create_topics" and not command.create_topics.validate_only:
        for created in command.create_topics.topics:
            yield len(created.assignments) or (created.num_partitions if created.num_partitions > 0 else default)
    elif kind == "create_partitions" and not command.create_partitions.validate_only:
        for grown in command.create_partitions.topics:
            topic = image.topics.get(grown.name)
            yield 0 if topic is None else max(0, grown.count - len(topic.partitions))
    elif kind == "delete_topics":
        for deleted in command.delete_topics.topics:
            name = deleted.name or image.topic_names.get(TopicId(bytes=deleted.topic_id.rjust(16, b"\0")[-16:]))
            topic = image.topics.get(name or "")
            yield 0 if topic is None else len(topic.partitions)
