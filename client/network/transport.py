"""Connections to brokers and calls on them, with a deadline for each call. gRPC errors are translated to Kafka errors.

A channel is created on first use and then kept. It never waits for a connection: if a broker is down, the call fails at
once, and the caller decides where to go next.
"""

import asyncio
import math
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from .. import process  # noqa: F401  # sets gRPC's variables, which must happen first

# isort: split
import grpc
import grpc.aio

from ... import __version__
from ...base.real_time import is_wall_time_faked
from ...proto.broker_pb2 import (
    AppendCopyResponse,
    FetchResponse,
    MetadataRequest,
    ProduceResponse,
    ReadSetAsideResponse,
)
from ...proto.broker_pb2_grpc import BrokerStub
from ...proto.errors import (
    BrokerNotAvailableError,
    ErrorCode,
    KafkaError,
    MessageSizeTooLargeError,
    NetworkError,
    RequestTimedOutError,
    UnknownServerError,
    UnsupportedVersionError,
    error_for,
)
from ...proto.records_pb2 import TakeJobsResponse
from ...transport.cancellation import end_tasks
from ...transport.channels import WINDOW_BYTES, client_channel, error_number
from ...transport.node_network import SETUP_TIMEOUT_MS
from ..security import Security
from ..structs import BrokerAddress
from .fixture_guard import FixtureGuard
from .fork import GrpcUser, check_fork
from .green_threads import refuse_green_threads
from .login import ClientLogin, LoggedInStub
from .paced_call import PacedMethod
from .poller_errors import ignore_harmless_poller_errors

_PACED_STREAMS: Final = {
    "/klamm.v1.Broker/ProduceStream": ProduceResponse,
    "/klamm.v1.Broker/FetchStream": FetchResponse,
    "/klamm.records.v1.Records/TakeJobs": TakeJobsResponse,
}
_PACED_SINGLES: Final = {
    "/klamm.v1.Broker/Fetch": FetchResponse,
    "/klamm.v1.Broker/AppendCopy": AppendCopyResponse,
    "/klamm.v1.Broker/AppendLargeCopy": AppendCopyResponse,
    "/klamm.v1.Broker/ReadSetAside": ReadSetAsideResponse,
}
"""These two have the calls that carry records, with the types of their responses."""
_TRANSFER_PAUSE_S_MAX: Final = 5.0
_NOT_CONNECTED: Final = re.compile(
    r"^failed to connect to all addresses; last error: \w+: \S+: (Failed to connect to remote host: )?"
)
"""The prefix of gRPC's message for a failed connection. It is removed, because the caller names the address."""
_TOO_MANY_CALLS: Final = "Concurrent RPC limit exceeded"
_HTTP_1_SERVER: Final = "http1.x server"
"""What gRPC says if the answer begins like one of HTTP/1. A broker's Kafka listener answers gRPC clients that way."""
_BAD_REQUEST: Final = "HTTP status 400"
"""The status in the listener's answer. A proxy that has lost its broker for a moment has others."""
_ENDED_WHILE_WRITING: Final = ("RST_STREAM", "Internal error from Core")
"""What gRPC may say of a stream that the broker ends while this side writes, in place of the broker's own status
(https://github.com/grpc/grpc/issues/36066).
"""
NOT_GRPC: Final = "this is not a port for Klamm's clients, but perhaps the one for Kafka clients"


class NotGrpcError(NetworkError):
    """What listens at the address does not speak gRPC."""


class Channels:
    """One channel per address. All calls must come from one event loop."""

    def __init__(
        self,
        client_id: str,
        security: Security | None = None,
        setup_timeout_ms: int = SETUP_TIMEOUT_MS,
        kind: str = "client",
        window_bytes: int = WINDOW_BYTES,
        guard: FixtureGuard | None = None,
    ) -> None:
        """Prepares the channels, without connecting yet.

        :raises IllegalStateError: gRPC cannot work in this process, because of a fork, gevent or eventlet
        :raises KafkaConfigurationError: a certificate or key cannot be used
        """
        check_fork()
        refuse_green_threads()
        self.user: Final = GrpcUser(f"the {kind} with client_id={client_id!r}")
        self.guard: Final = guard or FixtureGuard(None)
        self._client_id = client_id
        self.setup_timeout_ms: Final = setup_timeout_ms
        self._window_bytes = window_bytes
        self._transfers = _Transfers()
        self._certificates = None if security is None else security.certificates()
        self._login = ClientLogin(security) if security is not None and security.logs_in else None
        self._channels: dict[BrokerAddress, tuple[grpc.aio.Channel, Any]] = {}
        self.redirects: dict[BrokerAddress, BrokerAddress] = {}
        """For an advertised address, the one to connect to instead."""

    def destination(self, address: BrokerAddress) -> BrokerAddress:
        """Returns where calls to this address really go."""
        return self.redirects.get(address, address)

    @property
    def logs_in(self) -> bool:
        return self._login is not None

    @property
    def is_transferring(self) -> bool:
        """True if a piece of a large message has just crossed a link. Any thread may ask.

        The client then has a reason to wait, and if its other calls are late, the brokers may not be to blame.
        """
        return self._transfers.is_under_way()

    def renew_at_s(self, address: BrokerAddress) -> float:
        """See `ClientLogin.renew_at_s`; never for a client without a login."""
        return math.inf if self._login is None else self._login_at(address).renew_at_s

    async def new_token(self, address: BrokerAddress, timeout_ms: float) -> str:
        """Logs in again at this broker. Only for a client that `logs_in`.

        :raises KafkaError: that has failed
        """
        login = self._login_at(address)
        login.make_due()
        await call(self.stub(address).GetMetadata, MetadataRequest(), timeout_ms)
        return login.token

    def _login_at(self, address: BrokerAddress) -> ClientLogin:
        stub: LoggedInStub = self.stub(address)
        return stub.login

    def stub(self, address: BrokerAddress) -> Any:
        """Returns the Broker service at an address. It also has TakeJobs of the Records service.

        The calls that carry records are those of `paced_call.py`.

        :raises WrongClusterError: a test is running, and this is not its cluster
        """
        check_fork()
        self.guard.check()
        address = self.destination(address)
        connection = self._channels.get(address)
        if connection is None:
            self.user.connect()
            ignore_harmless_poller_errors(asyncio.get_running_loop())
            user_agent = ("grpc.primary_user_agent", f"klamm/{self._client_id}")
            version = ("grpc.secondary_user_agent", f"klamm-version/{__version__}")
            channel = client_channel(
                str(address),
                user_agent,
                version,
                certificates=self._certificates,
                setup_timeout_ms=self.setup_timeout_ms,
                window_bytes=self._window_bytes,
            )
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            for path, response_type in (_PACED_STREAMS | _PACED_SINGLES).items():
                method = PacedMethod(channel, path, response_type, self._transfers.note_progress, self.guard)
                setattr(stub, path.rpartition("/")[2], method.stream if path in _PACED_STREAMS else method.single)
            if self._login is not None:
                stub = LoggedInStub(stub, self._login)
            connection = self._channels[address] = (channel, stub)
        return connection[1]

    async def close(self) -> None:
        """Cancels all calls and closes all connections."""
        channels, self._channels = self._channels, {}
        for channel, _ in channels.values():
            await channel.close(None)
        self.user.disconnect()


class _Transfers:
    """When a client last saw a piece cross a link. The stubs refer to this, and not to their `Channels` in a cycle."""

    def __init__(self) -> None:
        self._progress_at_s = -math.inf
        self._now_s: Callable[[], float] = lambda: 0.0

    def note_progress(self) -> None:
        self._now_s = asyncio.get_running_loop().time
        self._progress_at_s = self._now_s()

    def is_under_way(self) -> bool:
        return self._now_s() - self._progress_at_s < _TRANSFER_PAUSE_S_MAX


async def call[Response](method: Callable[..., Awaitable[Response]], request: Any, timeout_ms: float) -> Response:
    """Makes a unary call.

    :raises KafkaError: the translated error
    """
    timeout_s = max(0.001, timeout_ms / 1000)
    try:
        if not is_wall_time_faked():
            return await method(request, timeout=timeout_s, wait_for_ready=False)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                return await method(request, wait_for_ready=False)
        raise RequestTimedOutError("no response in time")
    except grpc.RpcError as error:
        raise translate(error) from None


async def keep_open(method: Callable[..., Any], heartbeat: Callable[[], Any], interval_s: float) -> Any:
    """Makes a call with a stream of requests, one at each interval, until the server responds.

    :raises KafkaError: the translated error
    """
    stream = method(wait_for_ready=False)
    response = asyncio.ensure_future(_response(stream))
    try:
        while not response.done():
            with suppress(asyncio.InvalidStateError):  # the call has just ended, and the response says how
                await stream.write(heartbeat())
            await asyncio.wait({response}, timeout=interval_s)
        return response.result()
    except grpc.RpcError as error:
        raise translate(error) from None
    finally:
        stream.cancel()
        await end_tasks(response)


async def _response[Response](stream: Awaitable[Response]) -> Response:
    return await stream


def ended_while_writing(error: grpc.RpcError) -> bool:
    """Returns whether the other side has ended a stream while this one still wrote.

    The status that it gave is lost then.
    """
    return (
        isinstance(error, grpc.aio.AioRpcError)
        and error.code() is grpc.StatusCode.INTERNAL
        and any(text in (error.details() or "") for text in _ENDED_WHILE_WRITING)
    )


def is_refusal(error: KafkaError) -> bool:
    """Returns True if a call has failed for a reason that neither a retry nor another broker would fix.

    A broker that is stopping ends its streams with BrokerNotAvailableError. UnknownServerError also stands for what
    gRPC reports when a proxy or the network interrupts a call.
    """
    return not error.retriable and not isinstance(error, BrokerNotAvailableError | UnknownServerError)


def translate(error: grpc.RpcError) -> KafkaError:
    """Translates a gRPC error to the KafkaError that it stands for."""
    status = error.code() if isinstance(error, grpc.aio.AioRpcError) else grpc.StatusCode.UNKNOWN
    details = (error.details() if isinstance(error, grpc.aio.AioRpcError) else str(error)) or status.name
    details = _NOT_CONNECTED.sub("", details)
    number = error_number(error)
    if number is not None:
        return error_for(number, details.removeprefix(f"{ErrorCode.of(number).name}: "))  # the class says it already
    if status is grpc.StatusCode.DEADLINE_EXCEEDED:
        return RequestTimedOutError("no response in time")
    if status is grpc.StatusCode.UNAVAILABLE and _HTTP_1_SERVER in details:
        kind = NotGrpcError if _BAD_REQUEST in details else NetworkError
        return kind(NOT_GRPC)
    if status in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED, grpc.StatusCode.ABORTED):
        return NetworkError(details)
    if status is grpc.StatusCode.RESOURCE_EXHAUSTED:
        return NetworkError(details) if _TOO_MANY_CALLS in details else MessageSizeTooLargeError(details)
    if status is grpc.StatusCode.UNIMPLEMENTED:
        return UnsupportedVersionError(f"the server does not support this call: {details}")
    if ended_while_writing(error):
        return NetworkError(details)
    return UnknownServerError(f"{status.name}: {details}")
