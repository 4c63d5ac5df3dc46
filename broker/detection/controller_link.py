"""A broker's connection to one controller. A silent connection is replaced if a new one works.

A firewall that has forgotten a connection drops its packets without telling either side. gRPC notices that only after
several seconds, when the broker's session has long expired. But silence alone is no reason to close a connection,
because the controller may only be busy. So the link repeats its request on a new connection, and keeps the connection
that responds first.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import grpc
import grpc.aio

from ...base.background import start_awaited
from ...base.timeouts import TIMEOUT_MS_MAX, GrowingTimeouts
from ...proto.controller_pb2 import DescribeQuorumRequest, DescribeQuorumResponse
from ...proto.controller_pb2_grpc import ControllerStub
from ...transport.channels import address_of, controller_channel
from ...transport.node_network import TCP, NodeNetwork

if TYPE_CHECKING:
    from ...proto.controller_pb2_grpc import ControllerAsyncStub  # exists only for type checkers

logger = logging.getLogger(__name__)

PATIENCE_MS: Final = 300
"""A connection counts as silent once a request has waited for this long, and for at least two round trips."""
NEW_CONNECTION_MS: Final = 1_000
"""How often a new connection is tried while the old one is silent. It is also the shortest timeout of such a try."""
_SETUP_ROUND_TRIPS: Final = 6
"""The round trips that a new connection gets for TCP, TLS, HTTP/2 and the request, with some to spare."""


class ControllerLink:
    """The gRPC channel to one controller. Use it from one event loop."""

    def __init__(self, host: str, port: int, network: NodeNetwork = TCP) -> None:
        self.address: Final = address_of(host, port)
        self._network = network
        self._channel = controller_channel(self.address, network)
        self.stub: ControllerAsyncStub = ControllerStub(self._channel)
        self.refusal = ""  # the reason that the controller gave when it last denied this broker access
        self._round_trip_ms = 0  # how long the last successful request took
        self._timeouts = GrowingTimeouts()
        self._is_silent = False
        self._next_connection_s = -math.inf
        self._replaced: deque[tuple[float, grpc.aio.Channel]] = deque()  # old channels, and when to close them

    @property
    def is_silent(self) -> bool:
        """True if the controller neither responds nor refuses connections."""
        return self._is_silent

    def suspect(self) -> None:
        """Notes that a response is overdue, so that the next `ask_or_reconnect` tries a new connection at once."""
        self._is_silent = self._network.socket_dir is None  # a local cluster has no firewall between its nodes

    async def ask(self, request: DescribeQuorumRequest, timeout_ms: int) -> DescribeQuorumResponse | None:
        """Asks the controller to describe the quorum. Returns None if it does not respond.

        The call gets more time than `timeout_ms` if the last response was slow, or if earlier calls timed out.
        """
        try:
            with self._timeouts.attempt(timeout_ms, max(timeout_ms, 2 * self._round_trip_ms)) as attempt:
                response = await self.stub.DescribeQuorum(request, timeout=attempt.timeout_ms / 1000)
        except grpc.aio.AioRpcError as error:
            logger.debug("controller_probe_failed address=%s error=%s", self.address, error.code().name)
            if error.code() is grpc.StatusCode.PERMISSION_DENIED:
                self.refusal = error.details() or ""
            return None
        self._round_trip_ms = attempt.took_ms()
        self._is_silent = False
        return response

    async def ask_or_reconnect(
        self, request: DescribeQuorumRequest, timeout_ms: int, accept: Callable[[DescribeQuorumResponse], bool]
    ) -> DescribeQuorumResponse | None:
        """Asks like `ask`, and tries new connections while the current one is silent.

        :param accept: called with the response if a new connection responds first. If it returns True, later calls use
            that connection, and the caller must move its streams there.
        """
        now_s = asyncio.get_running_loop().time
        while self._replaced and self._replaced[0][0] <= now_s():
            await self._replaced.popleft()[1].close()
        question = start_awaited(self.ask(request, timeout_ms))
        try:
            if not self._is_silent:
                await asyncio.wait({question}, timeout=max(PATIENCE_MS, 2 * self._round_trip_ms) / 1000)
                if not question.done():
                    self.suspect()
            while self._is_silent:
                if now_s() >= self._next_connection_s:
                    self._next_connection_s = now_s() + NEW_CONNECTION_MS / 1000
                    if (response := await self._try_new_connection(request, question, accept)) is not None:
                        return response
                if (await asyncio.wait({question}, timeout=self._next_connection_s - now_s()))[0]:
                    break
            return await question
        finally:
            question.cancel()

    async def _try_new_connection(
        self,
        request: DescribeQuorumRequest,
        question: asyncio.Task[DescribeQuorumResponse | None],
        accept: Callable[[DescribeQuorumResponse], bool],
    ) -> DescribeQuorumResponse | None:
        """Repeats the request on a new connection, while `question` waits for its response on the old one.

        Returns the response if the new connection has replaced the old one, and None otherwise.
        """
        channel = controller_channel(self.address, self._network)
        stub: ControllerAsyncStub = ControllerStub(channel)
        repeated = start_awaited(self._ask_new(stub, request))
        try:
            await asyncio.wait({question, repeated}, return_when=asyncio.FIRST_COMPLETED)
            response = await repeated if self._is_silent else None
            if response is None or not self._is_silent or not accept(response):
                return None
            logger.info("controller_connection_replaced address=%s", self.address)
            # Closing the old channel would cancel the tasks that wait for its calls. Keep it until they have timed out.
            self._replaced.append((asyncio.get_running_loop().time() + 2 * TIMEOUT_MS_MAX / 1000, self._channel))
            self._channel = channel
            self.stub = stub
            self._is_silent = False
            return response
        finally:
            repeated.cancel()
            if channel is not self._channel:
                await channel.close()

    async def _ask_new(
        self, stub: ControllerAsyncStub, request: DescribeQuorumRequest
    ) -> DescribeQuorumResponse | None:
        timeout_ms = max(NEW_CONNECTION_MS, _SETUP_ROUND_TRIPS * self._round_trip_ms)
        try:
            return await stub.DescribeQuorum(request, timeout=timeout_ms / 1000)
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
                self._is_silent = False  # the new connection was refused, so the old one is not the problem
            return None

    async def close(self) -> None:
        """Closes the channel, and cancels all calls in progress."""
        while self._replaced:
            await self._replaced.popleft()[1].close()
        await self._channel.close()
