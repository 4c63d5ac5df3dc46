"""The handlers of a connection to a test cluster: each request goes through the agent on its way to the real one."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, override

from ...cluster.security.acls import ANONYMOUS
from ...faults.agent.agent import Agent
from ...faults.seen_request import SeenRequest
from ...proto.kafka_types import UnservedVersionError
from ..kafka.context import RequestContext
from ..kafka.derived_schemas import DERIVED
from ..kafka.dispatch import read_client_id
from ..kafka.messages import class_name
from ..kafka.route import API_VERSIONS_KEY, Deferred, Route, Routes, find_route
from ..kafka.table import Api
from ..kafka.throttling import PRODUCE_KEY
from .kafka_batch_calls import FetchCall, ProduceCall
from .kafka_message_call import MessageCall
from .kafka_share_calls import SHARE_APIS, Sessions, ShareCall


class RoutesWithFaults(Routes):
    """One for each connection."""

    __slots__ = ("_agent", "_client_port", "_connection_id", "_library", "_share_sessions", "_stream")

    def __init__(self, agent: Agent, connection_id: int, client_port: int) -> None:
        self._client_port = client_port
        self._agent = agent
        self._connection_id = connection_id
        self._stream = agent.stream()
        self._library = ""
        self._share_sessions: Sessions = {}

    @override
    def find(self, key: int, version: int) -> Route:
        route = find_route(key, version)
        if version < self.oldest_version(route.api):
            raise UnservedVersionError(f"{route.api.name} version {version} was removed in Kafka 4")
        return replace(route, handle=partial(self._serve_frame if route.api.by_hand else self._serve_message, route))

    @override
    def oldest_version(self, api: Api) -> int:
        """Returns the oldest version that Kafka 4 accepts (KIP-896), so that a client that it refuses does not pass a
        test.
        """
        version = api.min_version
        while (api.name, version) in DERIVED:
            version += 1
        return version

    @override
    def log_in(self, route: Route, frame: bytearray, handle: Callable[[Route, bytearray], Any]) -> Any:
        client_id, body = read_client_id(frame, route)
        if self._agent.ignores(client_id) or route.read is None:
            return handle(route, frame)
        request = route.read(frame, body.position)[0]
        return self._serve(route, MessageCall(route, request, lambda _: handle(route, frame), {}), client_id, None)

    def _serve_frame(self, route: Route, frame: bytearray, position: int, context: RequestContext) -> Any:
        if self._agent.ignores(context.client_id):
            return route.handle(frame, position, context)
        call = (ProduceCall if route.api.key == PRODUCE_KEY else FetchCall)(route, frame, position, context)
        return Deferred(self._serve(route, call, context.client_id, context), lambda parts: parts, holds_frame=True)

    def _serve_message(self, route: Route, request: Any, context: RequestContext) -> Any:
        if self._agent.ignores(context.client_id):
            return route.handle(request, context)
        parts = route, request, lambda passed_on: route.handle(passed_on, context), context.broker.image().topic_names
        call = ShareCall(*parts, self._share_sessions) if route.api.name in SHARE_APIS else MessageCall(*parts)
        return self._serve(route, call, context.client_id, context)

    def _serve(
        self, route: Route, call: MessageCall | ProduceCall | FetchCall, client_id: str, context: RequestContext | None
    ) -> asyncio.Future[Any]:
        if route.api.key == API_VERSIONS_KEY and isinstance(call, MessageCall):
            self._library = call.library
        request = SeenRequest(
            began=time.monotonic(),
            answered=None,
            outcome="pending",
            id=self._agent.new_request_id(),
            broker=self._agent.broker_id,
            connection=self._connection_id,
            api=class_name(route.api.name, ""),
            version=route.version,
            client=client_id,
            client_port=self._client_port,
            library=self._library,
            user=None if context is None or context.client.principal == ANONYMOUS else context.client.user,
            **call.fields(),
        )
        return self._stream.serve(request, call)
