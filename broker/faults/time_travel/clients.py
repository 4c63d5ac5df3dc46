"""Tracks which group members and transactional producers are still alive, from their last requests to this broker."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, Final, NamedTuple

from ....faults.seen_request import SeenRequest
from ....transport.local_sockets import connected_tcp_ports
from .advances import MemberKey

REMEMBERED_MAX: Final = 2_000
_MEMBER_APIS: Final = frozenset(
    {"JoinGroup", "SyncGroup", "Heartbeat", "OffsetCommit"}
    | {"ConsumerGroupHeartbeat", "ShareGroupHeartbeat", "StreamsGroupHeartbeat"}
)
"""Not TxnOffsetCommit: it names a member, but comes from a producer."""
_SENT_AWAY: Final = frozenset({"NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE"})
"""After these errors a healthy client may close its connection."""
_LOOP_ROUNDS: Final = 3


class _Last(NamedTuple):
    request: SeenRequest
    heard_s: float  # when the coordinator last answered the client; 0: never
    started: float = 0  # when the last InitProducerId began, with which a producer takes over a transactional id


class Clients:
    """Lives on the broker's event loop."""

    def __init__(self, is_connected: Callable[[int], bool], held: Callable[[], Iterable[SeenRequest]]) -> None:
        """Starts with no known clients.

        `is_connected` is for connections of Kafka's protocol. `held` returns what faults keep waiting.
        """
        self._is_connected = is_connected
        self._held = held
        self._members: dict[MemberKey, _Last] = {}  # oldest first
        self._producers: dict[str, _Last] = {}  # by transactional id; oldest first

    def saw(self, request: SeenRequest) -> None:
        """Remembers a client's latest request.

        Call this when a request ends, and for those that have not before a `report`.
        """
        if request.error in _SENT_AWAY and request.group is not None and request.api not in _MEMBER_APIS:
            self._note_sent_away(request)
        if request.group is not None and request.member_id and request.api in _MEMBER_APIS:
            _remember(self._members, (request.group, request.member_id), request)
        elif request.transactional_id is not None and request.api != "DescribeTransactions":  # anybody can ask that
            _remember(self._producers, request.transactional_id, request)

    def _note_sent_away(self, request: SeenRequest) -> None:
        """Copies the request's error to the members on its connection.

        A member may learn of its new coordinator from a request without its member id, such as OffsetFetch.
        """
        for member, last in self._members.items():
            if (member[0], last.request.connection) == (request.group, request.connection):
                self._members[member] = last._replace(request=replace(last.request, error=request.error))

    def heard_s(self, member: MemberKey) -> float:
        """Returns when this broker last answered the member, by the monotonic clock; 0 if it never has."""
        last = self._members.get(member)
        return 0 if last is None else last.heard_s

    async def report(self) -> dict[str, Any]:
        """Returns the state of each client, with the time of its last request: another broker may have a later one."""
        for _ in range(_LOOP_ROUNDS):  # the end of a process that was just killed may be waiting to be read
            await asyncio.sleep(0.001)
        lasts = (*self._members.values(), *self._producers.values())
        ports = connected_tcp_ports() if any(last.request.version is None for last in lasts) else set()
        held = list(self._held())

        def state(request: SeenRequest) -> tuple[float, str]:
            is_grpc = request.version is None
            is_open = request.connection in ports if is_grpc else self._is_connected(request.connection)
            return request.began, state_of(request, is_open, held)

        def connection(request: SeenRequest) -> tuple[float, str, int | None]:
            return *state(request), request.port

        return {
            "connections": [
                *([*member, *connection(last.request)] for member, last in self._members.items()),
                *([None, name, *connection(last.request)] for name, last in self._producers.items()),
            ],
            "members": [[*member, *state(last.request)] for member, last in self._members.items()],
            "producers": [[name, last.started, *state(last.request)] for name, last in self._producers.items()],
        }


def state_of(last: SeenRequest, is_open: bool, held: Iterable[SeenRequest]) -> str:
    """Returns "alive", "closed", "held" (or swallowed) by a fault, or "moved": it may be alive at another broker."""
    if not is_open:
        return "moved" if last.error in _SENT_AWAY else "closed"
    is_swallowed = last.outcome in ("request_lost", "response_lost")
    return "held" if is_swallowed or any(_blocks(request, last) for request in held) else "alive"


def _blocks(held: SeenRequest, last: SeenRequest) -> bool:
    """Returns True if the held request blocks the client that sent `last`.

    With Kafka's protocol a held request blocks all behind it on its connection. Calls of gRPC are independent.
    """
    if held.api in _MEMBER_APIS and (held.group, held.member_id) == (last.group, last.member_id):
        return True
    return held.version is not None and last.version is not None and held.connection == last.connection


def _remember[K](lasts: dict[K, _Last], key: K, request: SeenRequest) -> None:
    before = lasts.pop(key, _Last(request, 0))
    is_heard = request.outcome == "answered" and request.error not in _SENT_AWAY
    heard_s = request.answered if is_heard and request.answered is not None else before.heard_s
    started = max(before.started, request.began if request.api == "InitProducerId" else 0)
    lasts[key] = _Last(request if request.began >= before.request.began else before.request, heard_s, started)
    if len(lasts) > REMEMBERED_MAX:
        del lasts[next(iter(lasts))]
