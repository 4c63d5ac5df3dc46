"""Appends to and reads from any partition of the cluster, wherever its leader is. It checks no permissions."""

from collections.abc import Awaitable, Callable
from typing import Final

from ...cluster.image import MetadataImage, TopicImage
from ...proto.errors import KafkaError, UnknownTopicOrPartitionError
from ...proto.forwarding_pb2 import ForwardedRead, ForwardedRequest, ForwardedResponse
from ...proto.identifiers import BrokerId, ProducerId, TopicIdPartition
from ...proto.records.batch import Buffer
from ...proto.records_pb2 import ReadRequest, ReadResponse
from ...transport.node_network import TCP, NodeNetwork
from ..bucket.downloading import BROKER, Requester
from ..replication.replica_manager import ReplicaManager
from .appends import Appends
from .decoding import BatchCache
from .leader import LeaderRequests
from .links import Links, ask
from .routing import ATTEMPT_MS, Retries, Routing
from .service import ForwardingService

_NEW_TOPIC_MS: Final = 1_000


class TooLargeError(Exception):
    """The next record exceeds the size limit of the read."""

    def __init__(self, size_bytes: int) -> None:
        super().__init__(f"the record has {size_bytes} bytes")
        self.size_bytes: Final = size_bytes


class Forwarder:
    """One per broker. It registers the handlers for appends and reads with `service`."""

    def __init__(
        self,
        broker_id: BrokerId,
        image: Callable[[], MetadataImage],
        service: ForwardingService,
        replicas: ReplicaManager,
        new_producer_id: Callable[[], Awaitable[ProducerId]],
        network: NodeNetwork = TCP,
    ) -> None:
        self.image: Final = image
        self.service: Final = service
        self.links: Final = Links(broker_id, image, self.service, network)
        self.batches: Final = BatchCache()
        self._routing = Routing(image, self.links)
        self._appends = Appends(self._routing, new_producer_id)
        leader = LeaderRequests(replicas, self.batches)
        self.service.add(append=leader.append, read=leader.read, wait=leader.wait)

    async def append(self, partition: TopicIdPartition, batch: Buffer, timeout_ms: int, *, flush: bool = False) -> int:
        """Appends one record batch at most once, and returns its first offset when all in-sync replicas have it.

        The producer in the batch's header is replaced. Retriable errors are retried until the time is up. With `flush`,
        the batch is also on the leader's disk by then.

        :raises RequestTimedOutError: the batch may have been written, or may still be.
        :raises KafkaError: any other one: it was not written.
        """
        return await self._appends.append(partition, batch, timeout_ms, flush=flush)

    async def find_topic(self, name: str) -> TopicImage:
        """Waits briefly for a topic that another broker has just created.

        :raises UnknownTopicOrPartitionError: there is none.
        """
        retries = Retries(_NEW_TOPIC_MS)
        while (topic := self.image().topics.get(name)) is None:
            await retries.pause_or_raise(UnknownTopicOrPartitionError(f"there is no topic {name}"))
        return topic

    async def read(
        self,
        request: ReadRequest,
        max_bytes: int,
        timeout_ms: int,
        record_bytes_max: int = 0,
        requester: Requester = BROKER,
    ) -> ReadResponse:
        """Returns the records that are there now, and at least one if there is any. `max_records` must be set.

        :raises TooLargeError: the first record has more than `record_bytes_max`, unless that is 0.
        :raises KafkaError: the partition does not exist, the offset is out of range or its batch cannot be decoded, or
            no leader has responded in time.
        """
        read = ForwardedRead(
            request=request, max_bytes=max_bytes, record_bytes_max=record_bytes_max, hides_retries=True
        )
        response = await self._read(read, timeout_ms, requester)
        if response.too_large_bytes:
            raise TooLargeError(response.too_large_bytes)
        return response.read

    async def read_jobs(
        self, request: ReadRequest, max_bytes: int, timeout_ms: int, requester: Requester
    ) -> tuple[ReadResponse, set[int]]:
        """Is like `read`, but also returns the retries of queues, and the offsets of those."""
        response = await self._read(ForwardedRead(request=request, max_bytes=max_bytes), timeout_ms, requester)
        return response.read, set(response.retry_offsets)

    async def _read(self, read: ForwardedRead, timeout_ms: int, requester: Requester) -> ForwardedResponse:
        forwarded = ForwardedRequest(read=read, requester=requester_message(requester))
        return await self.ask_leader(read.request.topic, read.request.partition, forwarded, timeout_ms)

    async def ask_leader(
        self, topic: str, number: int, request: ForwardedRequest, timeout_ms: int
    ) -> ForwardedResponse:
        """Repeats a request until the leader has answered.

        :raises KafkaError: it refuses, or the time is up.
        """
        retries = Retries(timeout_ms)
        while True:
            self._routing.topic_with(topic, number)
            try:
                link = self._routing.to_leader(topic, number)
                with self._routing.timeouts.attempt((topic, number), ATTEMPT_MS) as attempt:
                    return await ask(link, request, attempt.timeout_ms)
            except KafkaError as error:
                await retries.pause_or_raise(error)

    async def wait_for_records(self, request: ReadRequest, max_wait_ms: int, requester: Requester = BROKER) -> None:
        """Returns when it is time to `read` again, which may be before `max_wait_ms` are over. Raises nothing."""
        forwarded = ForwardedRequest(wait=ForwardedRead(request=request), requester=requester_message(requester))
        wait_ms = forwarded.wait.request.max_wait_ms = min(max_wait_ms, ATTEMPT_MS)
        try:
            await ask(self._routing.to_leader(request.topic, request.partition), forwarded, wait_ms + ATTEMPT_MS // 5)
        except KafkaError:
            pass  # `read` reports it if it lasts

    async def close(self) -> None:
        """Ends the streams from and to other brokers."""
        self.service.close()
        await self.links.close()


def requester_message(requester: Requester) -> ForwardedRequest.Requester:
    """Names a client in a request to another broker."""
    return ForwardedRequest.Requester(owner=requester.owner, user=requester.user, client_id=requester.client_id)
