"""The produce stream to one broker. Many requests can be in flight; responses are matched to them by id.

If the stream breaks, or a request has no response after `request_timeout_ms`, the whole stream is abandoned. The
outcome of all requests on it is then unknown (rule 16). The next request opens a new stream. While the oldest request
is still on its way to the broker, that time starts again whenever the broker confirms a piece or an earlier request.

A broker ends a stream with the login that it was opened with. So some time before, the client logs in again, waits for
the responses on the old stream, and continues with a new one. If the login ends earlier, or the broker is too far
behind, it says so after its last response. The other requests were not carried out, and are repeated on the new stream.
That is no retry, so it also happens with `acks=0` or `retries=0`.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, NamedTuple

import grpc
import grpc.aio

from ...base.background import start_task
from ...proto.broker_pb2 import (
    MetadataRequest,
    PartitionProduceRequest,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
)
from ...proto.errors import KafkaError, NetworkError, RequestTimedOutError
from ...proto.identifiers import TopicPartition
from ...transport.cancellation import end_tasks
from ...transport.login_metadata import STREAM_ACCEPTED
from ..network.system_clock import SystemClock
from ..network.transport import Channels, translate
from ..network.transport import call as single_call
from ..structs import BrokerAddress
from .partition_queue import PartitionQueue
from .produce_message import produce_messages, with_announcement
from .producer_batch import ProducerBatch

logger = logging.getLogger(__name__)

GATHER_MS_MAX: Final = 15
"""How long after a request small batches wait for its response. A slow link or a stuck partition adds no more delay.
If this were less than a busy broker needs to respond, that broker would get more requests, and become slower still.
"""
_LOGIN_MS_MAX: Final = 30_000
_PATIENCE_S: Final = 5.0
"""How long logins may fail before the requests that wait to be repeated are failed."""
_AGAIN_S: Final = 0.2


class SentBatch(NamedTuple):
    """A batch that was sent. `attempt` distinguishes a late response from that of the latest attempt."""

    queue: PartitionQueue
    batch: ProducerBatch
    attempt: int


class SentRequest(NamedTuple):
    """A request without a response."""

    sent_at_ms: int
    batches: dict[TopicPartition, SentBatch]
    messages: Sequence[bytes]  # to repeat it after the end of a login; empty for a client that has none


type Results = list[tuple[SentBatch, PartitionProduceResponse]]
type OnResponse = Callable[[Results, int], None]
"""It also gets how many milliseconds the response has taken."""
type OnBroken = Callable[["ProduceStream", list[SentBatch], KafkaError], None]


class ProduceStream:
    """The stream to one broker. It runs on the producer's event loop.

    States: idle (no call), open (with a call and a reader), and idle again when the call ends for any reason. A client
    with a login has one more between idle and open: it waits until the broker has accepted the login.
    """

    def __init__(
        self,
        broker_id: int,
        channels: Channels,
        clock: SystemClock,
        *,
        on_response: OnResponse,
        on_broken: OnBroken,
        on_writable: Callable[[], None],
    ) -> None:
        self.broker_id = broker_id
        self._writing = False
        self.address: BrokerAddress | None = None  # the address of the open call
        self.retry_at_ms = 0  # set by the owner after the stream broke
        self.last_response_took_ms = 0
        self.login_error: KafkaError | None = None  # why no stream can be opened
        self._destination: BrokerAddress | None = None  # of the latest attempt to open a call
        self._channels = channels
        self._clock = clock
        self._on_response = on_response
        self._on_broken = on_broken
        self._on_writable = on_writable
        self._call: Any = None
        self._renew_at_s = 0.0  # of the login with which the call was opened
        self._login_began_ms: int | None = None
        self._without_acks = False
        self._must_announce = True  # until a response on the open call says otherwise
        self._progress_at_ms = 0  # when the oldest request last came closer to the broker
        self._highest_answered_id = 0
        self._now_s = asyncio.get_running_loop().time
        self._reader: asyncio.Task[None] | None = None
        self._requests: dict[int, SentRequest] = {}
        self._latest_request_id = 0
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def oldest_sent_at_ms(self) -> int | None:
        """Returns when the oldest request without a response was sent, or None."""
        return next(iter(self._requests.values())).sent_at_ms if self._requests else None

    @property
    def waits_since_ms(self) -> int | None:
        """Since when the broker owes a response, to a request or to a login; None if it owes none."""
        oldest = self.oldest_sent_at_ms
        return self._login_began_ms if oldest is None else max(oldest, self._progress_at_ms)

    @property
    def unanswered_since_ms(self) -> int | None:
        """When the request was sent whose response small batches should wait for; None if there is none.

        Only the latest request counts, because an earlier one may be stuck on a single partition. With acks=0, the
        program has asked not to wait for responses.
        """
        latest = self._requests.get(self._latest_request_id)
        return None if latest is None or self._without_acks else latest.sent_at_ms

    @property
    def gathers_until_ms(self) -> int:
        """Until when small batches wait for more records, unless the broker responds earlier; 0 if not at all."""
        sent_at_ms = self.unanswered_since_ms
        return 0 if sent_at_ms is None else sent_at_ms + GATHER_MS_MAX

    def is_ready(self, address: BrokerAddress) -> bool:
        """Returns whether `send` may be called. If not, ask again after any of the callbacks."""
        if self._writing or self._login_began_ms is not None:
            return False
        if self._call is not None:
            if self._now_s() < self._renew_at_s:
                return True
            if self._requests:
                return False  # on a second stream, later records could overtake these
            self._end_call()
        self._destination = self._channels.destination(address)
        if not self._channels.logs_in:
            return True
        self._open_after_login(address)
        return False

    def has_sent_by(self, now_ms: int) -> bool:
        """Returns True if a request that was sent up to this time has no response."""
        oldest = self.oldest_sent_at_ms
        return oldest is not None and oldest <= now_ms

    def send(
        self,
        address: BrokerAddress,
        request: ProduceRequest,
        partitions: list[tuple[PartitionProduceRequest, bytearray]],
        batches: list[SentBatch],
    ) -> None:
        """Starts to write a request with these partitions and their records. Call it only if `is_ready` has said so."""
        if self._call is None:
            self._use(self._open(address), address)
        self._without_acks = request.acks == 0
        self._latest_request_id += 1
        request.request_id = self._latest_request_id
        messages = produce_messages(request, partitions)
        if self._must_announce:
            messages = with_announcement(messages)
        sent = {entry.batch.topic_partition: entry for entry in batches}
        self._requests[self._latest_request_id] = SentRequest(
            self._clock.monotonic_ms(), sent, messages if self._channels.logs_in else ()
        )
        self._writing = True
        self._start(self._write(self._call, messages))

    def break_off(self, error: KafkaError) -> None:
        """Abandons the stream. The outcome of everything on it is unknown."""
        self._end_call()
        requests, self._requests = self._requests, {}
        self._on_broken(self, [entry for sent in requests.values() for entry in sent.batches.values()], error)

    def describe_failure(self, error: KafkaError) -> str:
        """Adds the broker's address to an error of this stream, because a wrong address is a common cause."""
        return f"{error} (broker {self.broker_id} at {self._destination})"

    def check_timeout(self, now_ms: int, timeout_ms: int) -> None:
        """Abandons the stream if its oldest request has waited too long without progress."""
        oldest = self.oldest_sent_at_ms
        if oldest is not None and now_ms - max(oldest, self._progress_at_ms) > timeout_ms:
            self.break_off(RequestTimedOutError(f"broker {self.broker_id} did not respond within {timeout_ms} ms"))

    async def close(self) -> None:
        """Ends the stream without telling the owner."""
        call, self._call = self._call, None
        self._requests = {}
        tasks = [*self._tasks, *([self._reader] if self._reader is not None else [])]
        self._reader = None  # the result of the task would keep the call and its channel alive: see `transport.py`
        if call is not None:
            call.cancel()
        await end_tasks(*tasks)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = start_task(work, name="produce-stream")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _open(self, address: BrokerAddress) -> Any:
        self._renew_at_s = self._channels.renew_at_s(address)
        return self._channels.stub(address).ProduceStream(on_progress=self._note_progress, wait_for_ready=False)

    def _note_progress(self) -> None:
        # Once a later request has its response, the oldest one has arrived, and the link no longer explains its delay.
        if self._without_acks or next(iter(self._requests), 0) > self._highest_answered_id:
            self._progress_at_ms = self._clock.monotonic_ms()

    def _use(self, call: Any, address: BrokerAddress) -> None:
        self._call = call
        self._must_announce = True
        self.address = address
        self._reader = self._start(self._read(call))

    def _end_call(self) -> None:
        call = self._call
        self._call = None
        self._reader = None
        self._writing = False
        self.address = None
        if call is not None:
            call.cancel()

    def _open_after_login(self, address: BrokerAddress) -> None:
        self._login_began_ms = self._clock.monotonic_ms()
        self._start(self._log_in(address))

    async def _log_in(self, address: BrokerAddress) -> None:
        """Opens a stream with a login that the broker accepts, and repeats the requests that have no response."""
        patient_until_s = self._now_s() + _PATIENCE_S
        while True:
            try:
                call = await self._accepted_call(address)
                break
            except KafkaError as error:
                self.login_error = error
                if not self._requests or self._now_s() >= patient_until_s:
                    self._login_began_ms = None
                    self.break_off(error)
                    return
            await asyncio.sleep(_AGAIN_S)
        self._login_began_ms = self.login_error = None
        self._use(call, address)
        self._writing = True
        await self._write(call, [message for sent in self._requests.values() for message in sent.messages])

    async def _accepted_call(self, address: BrokerAddress) -> Any:
        """Opens a stream, and returns it when the broker has accepted it.

        :raises KafkaError: the broker refuses the login, or cannot be reached
        """
        # Unlike a stream, a single call logs in if that is due, and again if it is refused.
        await single_call(self._channels.stub(address).GetMetadata, MetadataRequest(), _LOGIN_MS_MAX)
        call = self._open(address)
        try:
            async with asyncio.timeout(_LOGIN_MS_MAX / 1000):
                if any(key == STREAM_ACCEPTED for key, _ in await call.initial_metadata()):
                    return call
                raise NetworkError(f"broker {self.broker_id} refused the stream: {await call.details()}")
        except BaseException as error:
            call.cancel()
            if isinstance(error, TimeoutError) and not isinstance(error, KafkaError):
                raise RequestTimedOutError(f"broker {self.broker_id} did not accept the stream in time") from None
            raise

    async def _write(self, call: Any, requests: Sequence[bytes]) -> None:
        try:
            for request in requests:
                await call.write(request)
        except (grpc.RpcError, asyncio.InvalidStateError) as error:
            self._ended(call, translate(error) if isinstance(error, grpc.RpcError) else None)
        else:
            if call is self._call:
                self._writing = False
                self._on_writable()

    async def _read(self, call: Any) -> None:
        error: KafkaError | None = None
        try:
            while (response := await call.read()) is not grpc.aio.EOF:
                self._answered(call, response)
            status = await call.code()
            if status is not grpc.StatusCode.OK:
                error = NetworkError(f"{status.name}: {await call.details()}")
        except grpc.RpcError as failure:
            error = translate(failure)
        self._ended(call, error)

    def _answered(self, call: Any, response: ProduceResponse) -> None:
        if call is not self._call:
            return
        if response.login_has_ended:
            address = self.address
            self._end_call()
            if self._requests and address is not None:
                self._open_after_login(address)
            else:
                self._on_writable()
            return
        sent = self._requests.pop(response.request_id, None)
        if sent is None:
            return
        self._must_announce = response.wants_announcements
        self._highest_answered_id = max(self._highest_answered_id, response.request_id)
        self._note_progress()
        results: Results = []
        for result in response.partitions:
            entry = sent.batches.pop(TopicPartition(result.topic, result.partition), None)
            if entry is not None:
                results.append((entry, result))
        # A broker that leaves out a partition in its response must not make it wait forever.
        for entry in sent.batches.values():
            missing = PartitionProduceResponse(error_code=RequestTimedOutError.error_code, base_offset=-1)
            results.append((entry, missing))
        self.last_response_took_ms = self._clock.monotonic_ms() - sent.sent_at_ms
        self._on_response(results, self.last_response_took_ms)

    def _ended(self, call: Any, error: KafkaError | None) -> None:
        if call is self._call:
            self.break_off(error or NetworkError(f"broker {self.broker_id} closed the stream"))
