"""One consumer's fetch stream. It takes the requests in order, and accounts for the resources that they use.

The broker reads one request ahead, because a new request makes the previous one stop waiting for records. gRPC's flow
control holds back any further requests. `replication/fetch_positions.py` keeps track of the stream's partitions.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Final

from ...base.budget import Budget
from ...proto import broker_pb2
from ...proto.errors import InvalidRequestError, ThrottlingQuotaExceededError
from ...proto.identifiers import PARTITIONS_PER_REQUEST_MAX, LeaderEpoch, Offset, optional_topic_id
from ...transport.ended_calls import read
from ..replication.fetch_positions import FetchPositions
from ..replication.partition_request import PartitionFetch
from .client_memory import GrpcConnection


class FetchStream:
    """Serves one fetch stream. One task runs `receive`, and another responds to each request from `next_request`."""

    def __init__(self, positions: FetchPositions, connection: GrpcConnection, budget: Budget[GrpcConnection]) -> None:
        """Prepares to serve one stream, whose partitions count against `budget`."""
        self.positions: Final = positions
        self.connection: Final = connection
        self._budget = budget
        self._counted_partitions = 0
        self._requests: asyncio.Queue[broker_pb2.FetchRequest | None] = asyncio.Queue()
        self._has_ended = False
        self._error: Exception | None = None
        self._release_response: Callable[[], None] | None = None

    async def receive(self, requests: AsyncIterator[broker_pb2.FetchRequest]) -> None:
        """Receives requests until the client has sent its last one, a guard refuses one, or the login ends."""
        try:
            async with read(requests) as arriving:
                async for request in arriving:
                    self._requests.put_nowait(request)
                    self.positions.set_successor(True)
                    await self._requests.join()
        except Exception as error:  # noqa: BLE001 - `next_request` raises it
            self._error = error
            self.end()
        else:
            self._requests.put_nowait(None)

    async def next_request(self) -> broker_pb2.FetchRequest | None:
        """Waits for a request, applies it to the positions, and returns it. Returns None if the stream has ended.

        :raises InvalidRequestError: the request names too many partitions
        :raises ThrottlingQuotaExceededError: the streams of this user have too many partitions
        :raises LoginError: the login has ended
        """
        request = await self._requests.get()
        self._requests.task_done()
        if self._error is not None:
            raise self._error
        if request is None or self._has_ended:
            return None
        if len(request.partitions) + len(request.forgotten) > PARTITIONS_PER_REQUEST_MAX:
            raise InvalidRequestError(f"a request may name {PARTITIONS_PER_REQUEST_MAX} partitions")
        self.positions.set_successor(False)
        for forgotten in request.forgotten:
            self.positions.forget((forgotten.topic, forgotten.partition))
        for partition in request.partitions:
            self.positions.want(fetch_of(partition))
        self._count_partitions()
        return request

    def _count_partitions(self) -> None:
        user = self.connection.user
        change = len(self.positions.wanted) - self._counted_partitions
        if change < 0:
            self._budget.add(self.connection, user, change)
        elif change and not self._budget.take(self.connection, user, change):
            raise ThrottlingQuotaExceededError(
                f"the consumers of {user} read too many partitions at this broker; close some of them"
            )
        self._counted_partitions += change

    def hold_response(self, size_bytes: int) -> None:
        """Charges a response's records to the connection's memory until `release_response` is called."""
        self._release_response = self.connection.hold(size_bytes)

    def release_response(self) -> None:
        """Notes that the last response has been sent."""
        if self._release_response is not None:
            self._release_response()
            self._release_response = None

    def end(self) -> None:
        """Ends the stream after the current request, which stops waiting for records."""
        self._has_ended = True
        self._requests.put_nowait(None)
        self.positions.set_successor(True)

    def close(self) -> None:
        """Frees everything that the stream holds. It is safe to call this more than once."""
        self.end()
        self._error = None  # the traceback refers to this object, which would form a reference cycle
        self.positions.close()
        self._count_partitions()
        self.release_response()


def fetch_of(partition: broker_pb2.PartitionFetchRequest) -> PartitionFetch:
    return PartitionFetch(
        topic=partition.topic,
        topic_id=optional_topic_id(partition.topic_id),
        partition=partition.partition,
        current_leader_epoch=optional_epoch(partition.current_leader_epoch),
        fetch_offset=Offset(partition.fetch_offset),
        partition_max_bytes=max(0, partition.partition_max_bytes),
        last_fetched_epoch=optional_epoch(partition.last_fetched_epoch),
    )


def optional_epoch(number: int) -> LeaderEpoch | None:
    return None if number < 0 else LeaderEpoch(number)
