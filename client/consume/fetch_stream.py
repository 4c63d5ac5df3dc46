"""A consumer's fetch stream to one broker. FetchStream in proto/broker.proto describes the protocol.

The broker remembers each partition until it has sent records or an error for it, so requests name only what has
changed. Responses come in the order of the requests, so the stream knows which position each result was read for. It
drops the result if that position has moved since.

Each request asks for no more than the link carries in a few seconds, which `Pace` in transport/pieces.py measures.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import Final, NamedTuple

import grpc
import grpc.aio

from ...base.background import start_task
from ...proto.broker_pb2 import (
    FetchRequest,
    FetchResponse,
    MetadataRequest,
    PartitionFetchRequest,
    PartitionFetchResponse,
)
from ...proto.errors import KafkaError, NetworkError, NodeNotReadyError, SaslAuthenticationFailedError
from ...proto.identifiers import PARTITIONS_PER_REQUEST_MAX, TopicPartition
from ...transport.cancellation import end_tasks
from ..network.cluster_client import ClusterClient
from ..network.paced_call import PacedCall
from ..network.transport import is_refusal, translate
from .positions import PartitionPosition

logger = logging.getLogger(__name__)

_UNANSWERED_MAX: Final = 2
"""The most requests in flight. One waits for records, and a second one can end that wait to add partitions."""
_EMPTY_WAIT_MS: Final = 10
"""The pause after a response without records, when the broker is told not to wait."""
_LOGIN_MS_MAX: Final = 30_000


class _Wanted(NamedTuple):
    position: PartitionPosition
    generation: int
    request: PartitionFetchRequest

    @property
    def is_current(self) -> bool:
        position = self.position
        has_moved = position.generation != self.generation or position.fetch_offset != self.request.fetch_offset
        return not has_moved and not position.is_dropped


type _Changes = dict[TopicPartition, _Wanted | None]
"""The changes in one request. None tells the broker to forget the partition."""


class FetchStream:
    """One streaming call to a broker. It runs on the consumer's event loop.

    The fetcher replaces it if it breaks, and before its login expires. Methods that take or return positions need the
    consumer's lock.
    """

    def __init__(
        self,
        broker_id: int,
        cluster: ClusterClient,
        settings: FetchRequest,
        on_response: Callable[[FetchStream, FetchResponse], None],
        on_ended: Callable[[FetchStream, KafkaError | None], None],
    ) -> None:
        """Opens the stream. Cancel `task` to close it.

        :param settings: a request without partitions, which is the template for all requests
        :param on_response: must pass each response to `results_of`
        :param on_ended: gets the error, or None if the stream has ended because its login must be renewed
        """
        self.broker_id: Final = broker_id
        self._cluster = cluster
        self._settings = settings
        self._on_response = on_response
        self._on_ended = on_ended
        self._wanted: dict[TopicPartition, _Wanted] = {}  # what the broker will know after all changes
        self._known: dict[TopicPartition, _Wanted] = {}  # what it knew after its last response
        self._unanswered: deque[_Changes] = deque()
        self._unsent: _Changes = {}
        self._has_new_partitions = False
        self._has_found_nothing = False
        self._is_open = False  # False during the login, and after the last request
        self._loop = asyncio.get_running_loop()
        self._renew_at_s = math.inf  # when the login of this call must be renewed
        self._request_due = asyncio.Event()
        self._waits_since_ms = cluster.clock.monotonic_ms()
        self.answered_at_ms = 0  # the wall time of the last response
        self._answered_at_monotonic_ms = 0
        self.task = asyncio.create_task(self._run())

    def want(self, position: PartitionPosition, request: PartitionFetchRequest) -> None:
        """Asks for the next records of a partition."""
        wanted = _Wanted(position, position.generation, request)
        position.fetching = self.broker_id
        self._wanted[position.topic_partition] = wanted
        self._unsent[position.topic_partition] = wanted
        self._has_new_partitions = True
        self._request_due.set()

    def forget_unwanted(self) -> None:
        """Makes the next request tell the broker to forget the partitions that are no longer fetched from it."""
        for partition, wanted in tuple(self._wanted.items()):
            if not self._is_fetching(wanted.position):
                del self._wanted[partition]
                self._unsent[partition] = None

    def positions(self) -> list[PartitionPosition]:
        """Returns the positions that wait for this stream."""
        return [wanted.position for wanted in self._wanted.values() if self._is_fetching(wanted.position)]

    def _is_fetching(self, position: PartitionPosition) -> bool:
        return position.fetching == self.broker_id and not position.is_dropped

    def waited_ms(self, now_ms: int) -> int:
        """Returns how long the stream has waited for a login, a part of a response or its end; 0 if it is idle."""
        return now_ms - self._waits_since_ms if self._unanswered or not self._is_open else 0

    def found_nothing_at_ms(self, position: PartitionPosition) -> int | None:
        """Returns the monotonic time at which the broker last had no records for a position, or None if it has not
        responded since the position moved.
        """
        known = self._known.get(position.topic_partition)
        if known is None or known.position is not position or not known.is_current:
            return None
        return self._answered_at_monotonic_ms

    def was_refused(self, error: KafkaError) -> bool:
        """Returns True if the error that has ended this stream would end a new one too.

        A stream that has worked proves nothing about the next. Neither does one whose login has ended: that also
        happens when the same password is set again, and only the next login tells whether it is still valid.
        """
        has_login_ended = isinstance(error, SaslAuthenticationFailedError) and self._renew_at_s < math.inf
        return is_refusal(error) and not self.answered_at_ms and not has_login_ended

    def results_of(self, response: FetchResponse) -> list[tuple[PartitionPosition, PartitionFetchResponse, bytes]]:
        """Returns the results whose positions have not moved since the request, each with its records."""
        for partition, change in self._unanswered.popleft().items():
            if change is None:
                self._known.pop(partition, None)
            else:
                self._known[partition] = change
        self._has_found_nothing = True
        self._answered_at_monotonic_ms = self._cluster.clock.monotonic_ms()
        results = []
        for result in response.partitions:
            partition = TopicPartition(result.topic, result.partition)
            wanted = self._known[partition]
            records = result.records  # each access makes a copy
            is_final = bool(records or result.error_code or result.diverging_epoch_end_offset >= 0)
            if is_final:
                self._has_found_nothing = False
                del self._known[partition]
                if self._wanted.get(partition) is wanted:
                    del self._wanted[partition]
            if wanted.is_current:
                if is_final:
                    wanted.position.fetching = None
                results.append((wanted.position, result, records))
        return results

    async def _run(self) -> None:
        await self._request_due.wait()  # an eager task must not report a failure before the constructor has returned
        try:
            await self._exchange(await self._open())
            failure = NetworkError(f"broker {self.broker_id} closed the stream") if self._is_open else None
            self._on_ended(self, failure)
        except grpc.RpcError as error:
            self._on_ended(self, translate(error))
        except KafkaError as error:
            self._on_ended(self, error)
        except Exception as error:  # the outermost frame of the task
            logger.exception("fetch_stream_failed broker=%d", self.broker_id)
            self._on_ended(self, NetworkError(repr(error)))
        finally:
            del self.task  # its traceback leads back here, and that cycle would keep the call and its socket open

    async def _open(self) -> PacedCall:
        cluster = self._cluster
        address = cluster.cache.address_of(self.broker_id)
        if address is None:
            raise NodeNotReadyError(f"broker {self.broker_id} is unknown or not running")
        if cluster.channels.logs_in:
            # A stream cannot log in. A unary call does so when the login is due, and again if the broker refuses it.
            await cluster.call_broker(self.broker_id, "GetMetadata", MetadataRequest(), _LOGIN_MS_MAX)
        self._renew_at_s = cluster.channels.renew_at_s(address)
        self._is_open = True
        call: PacedCall = cluster.channels.stub(address).FetchStream(
            on_progress=self._note_progress, wait_for_ready=False
        )
        return call

    def _note_progress(self) -> None:
        self._waits_since_ms = self._cluster.clock.monotonic_ms()

    async def _exchange(self, call: PacedCall) -> None:
        clock = self._cluster.clock
        renewal = None
        if self._renew_at_s < math.inf:
            renewal = self._loop.call_at(self._renew_at_s, self._end_requests)
        writer = start_task(self._write(call), name="fetch-writer")
        try:
            while (response := await call.read()) is not grpc.aio.EOF:
                self._note_progress()
                self.answered_at_ms = clock.wall_ms()
                self._request_due.set()
                self._on_response(self, response)
                del response  # an idle stream must not keep its records
        finally:
            if renewal is not None:
                renewal.cancel()
            call.cancel()
            await end_tasks(writer)

    def _end_requests(self) -> None:
        """Stops sending requests. The broker ends the stream after it has answered the pending ones."""
        if not self._unanswered:
            self._waits_since_ms = self._cluster.clock.monotonic_ms()
        self._is_open = False
        self._request_due.set()

    async def _write(self, call: PacedCall) -> None:
        broker_waits = self._settings.max_wait_ms >= _EMPTY_WAIT_MS and self._settings.min_bytes > 0
        with suppress(grpc.RpcError, asyncio.InvalidStateError):  # the call has ended, and its reader learns why
            while True:
                await self._request_due.wait()
                self._request_due.clear()
                if self._has_found_nothing and not broker_waits and not self._has_new_partitions:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(_EMPTY_WAIT_MS / 1000):
                            await self._request_due.wait()
                if not self._is_open:
                    await call.done_writing()
                    return
                unanswered_max = _UNANSWERED_MAX if self._has_new_partitions else 1
                if self._wanted and len(self._unanswered) < unanswered_max:
                    await call.write(self._next_request(call.pace.response_bytes))

    def _next_request(self, response_bytes: int) -> FetchRequest:
        request = FetchRequest()
        request.CopyFrom(self._settings)
        request.max_bytes = min(request.max_bytes, max(response_bytes, request.min_bytes))
        # End the wait before the login is renewed. Otherwise it would restart on each new stream, and could hold
        # records back forever.
        until_renewal_ms = max(0.0, self._renew_at_s - self._loop.time()) * 1000
        request.max_wait_ms = math.ceil(min(request.max_wait_ms, until_renewal_ms))
        changes = dict(islice(self._unsent.items(), PARTITIONS_PER_REQUEST_MAX))
        for partition, wanted in changes.items():
            del self._unsent[partition]
            if wanted is None:
                request.forgotten.add(topic=partition.topic, partition=partition.partition)
            else:
                request.partitions.append(wanted.request)
        if self._unsent:
            self._request_due.set()
        else:
            self._has_new_partitions = False
        if not self._unanswered:
            self._waits_since_ms = self._cluster.clock.monotonic_ms()
        self._unanswered.append(changes)
        return request
