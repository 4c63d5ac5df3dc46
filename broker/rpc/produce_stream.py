"""One client's produce stream: requests are appended in the order of their arrival, and answered when ready.

Memory is bounded. At most `in_flight_max` requests can be in progress or have unsent responses, and a request that
would use too much memory waits in `admit`. While either limit is reached, the broker does not read the stream, so
gRPC's flow control holds the client back.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final

from ...base.background import start_awaited
from ...proto import broker_pb2
from ...proto.errors import (
    ErrorCode,
    InvalidRequestError,
    MessageSizeTooLargeError,
    RequestTimedOutError,
    ThrottlingQuotaExceededError,
)
from ...transport.ended_calls import read
from ..replication.partition_request import ProduceOutcome
from ..security.sasl.exchange import LoginError

logger = logging.getLogger(__name__)

_SMALL_NAMES_BYTES: Final = 300
_BYTES_PER_PARTITION: Final = 200
"""A response repeats the names in its request, and may have an error message for each partition."""

type RequestError = tuple[ErrorCode, str]
type Begin = Callable[[broker_pb2.ProduceRequest], None]


class ProduceStream:
    """Reads one stream with `read`, and yields its responses from `responses`. `error` says why it ended early."""

    def __init__(
        self,
        *,
        check: Callable[[broker_pb2.ProduceRequest], RequestError | None],
        admit: Callable[[broker_pb2.ProduceRequest], Awaitable[None] | None],
        join: Callable[[broker_pb2.ProduceRequest, AsyncIterator[broker_pb2.ProduceRequest], Begin], Awaitable[None]],
        start: Callable[[broker_pb2.ProduceRequest], Awaitable[Sequence[ProduceOutcome]]],
        response: Callable[[broker_pb2.ProduceRequest, Sequence[ProduceOutcome]], broker_pb2.ProduceResponse],
        in_flight_max: int,
        count_unsent: Callable[[int], None] = lambda _: None,
    ) -> None:
        """Prepares to serve one stream.

        :param admit: returns an awaitable that the request must wait for before it starts, or None
        :param join: reads the remaining parts of an incomplete request, and then starts it
        :param count_unsent: is called with each change, in bytes, of the memory for unsent responses
        """
        self._check = check
        self._admit = admit
        self._join = join
        self._start = start
        self._response = response
        self._count_unsent = count_unsent
        self._unsent: list[int] = []  # the estimated sizes of unsent responses; small ones are not counted
        self._slots = asyncio.Semaphore(in_flight_max)
        self._outbox: asyncio.Queue[broker_pb2.ProduceResponse | None] = asyncio.Queue()
        self._pending: set[asyncio.Future[Sequence[ProduceOutcome]]] = set()
        self._read_all = False
        self.error: RequestError | None = None
        self.failure: Exception | None = None  # an unexpected error, which has ended the reading
        self.login_has_ended = False

    async def read(self, requests: AsyncIterator[broker_pb2.ProduceRequest]) -> None:
        """Starts each request as it arrives.

        Returns after the client's last request, after an invalid request, or when the client's login ends.
        """
        try:
            async with read(requests) as arriving:
                async for request in arriving:
                    if request.announced_bytes:  # not a real request, only a notice for `MemoryGuard`
                        continue
                    self.error = self._check(request)
                    if self.error:
                        break
                    await self._slots.acquire()
                    admission = self._admit(request)
                    if admission is not None:
                        await admission
                    if request.is_incomplete:
                        await self._join(request, arriving, self._begin)
                    else:
                        self._begin(request)
                    del request, admission  # an idle stream must not keep the last request in memory
        except (
            InvalidRequestError,
            MessageSizeTooLargeError,
            RequestTimedOutError,
            ThrottlingQuotaExceededError,
        ) as error:
            self.error = (error.error_code, str(error))
        except LoginError:
            self.login_has_ended = True
        except Exception as error:  # noqa: BLE001 - the call raises it after the responses that are due
            self.failure = error
        finally:
            self._read_all = True
            self._end_if_idle()

    def _begin(self, request: broker_pb2.ProduceRequest) -> None:
        future = start_awaited(self._start(request))
        names = _names_of(request)
        if (size_bytes := names.ByteSize()) > _SMALL_NAMES_BYTES:
            size_bytes += _BYTES_PER_PARTITION * len(names.partitions)
            self._unsent.append(size_bytes)
            self._count_unsent(size_bytes)
        self._pending.add(future)
        future.add_done_callback(lambda done: self._finish(names, done))

    def _finish(self, request: broker_pb2.ProduceRequest, future: asyncio.Future[Sequence[ProduceOutcome]]) -> None:
        self._pending.discard(future)
        if future.cancelled():
            return
        error = future.exception()
        if error is None:
            self._outbox.put_nowait(self._response(request, future.result()))
        else:
            logger.error("produce_failed request_id=%d error=%r", request.request_id, error, exc_info=error)
            self.error = (ErrorCode.UNKNOWN_SERVER_ERROR, "the broker failed on this request; its log says more")
            self._outbox.put_nowait(None)
        self._end_if_idle()

    def _end_if_idle(self) -> None:
        if self._read_all and not self._pending:
            if self.login_has_ended:
                self._outbox.put_nowait(broker_pb2.ProduceResponse(login_has_ended=True))
            self._outbox.put_nowait(None)

    async def responses(self) -> AsyncIterator[broker_pb2.ProduceResponse]:
        """Yields responses as they become ready, and frees a request's slot once its response was taken."""
        while (response := await self._outbox.get()) is not None:
            yield response
            self._slots.release()
            while len(self._unsent) > len(self._pending) + self._outbox.qsize():
                self._count_unsent(-self._unsent.pop(0))

    def end(self) -> None:
        """Ends the stream once the requests read so far are answered, because the broker is stopping.

        The client sends its remaining requests to the next leader (rule 16).
        """
        self._read_all = True
        self._end_if_idle()

    def close(self) -> None:
        """Cancels all pending requests, because the client has disconnected. Appended records stay in the log."""
        for future in list(self._pending):
            future.cancel()
        while self._unsent:
            self._count_unsent(-self._unsent.pop())


def _names_of(request: broker_pb2.ProduceRequest) -> broker_pb2.ProduceRequest:
    """Returns the parts of a request that its response needs.

    Keeping the request itself would keep its records in memory, even after that field is cleared.
    """
    names = broker_pb2.ProduceRequest(request_id=request.request_id)
    for partition in request.partitions:
        names.partitions.add(topic=partition.topic, partition=partition.partition)
    return names
