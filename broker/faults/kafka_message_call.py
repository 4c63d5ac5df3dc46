"""Wraps a request of any API except Produce and Fetch for fault injection. Its response is the encoded body."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Final

from ...base.background import start_awaited
from ...faults.agent.call import error_of
from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenPartition, SeenRequest
from ...proto.errors import ErrorCode
from ..kafka.decoder import decode
from ..kafka.messages import response_class
from ..kafka.route import Route, encoded_response
from ..kafka.throttling import with_throttle_time
from .kafka_tree import (
    Part,
    TopicNames,
    empty_response,
    has_parts,
    merged,
    only,
    sent_value,
    topic_name,
    walk,
    with_error,
)

_DESCRIBES_TOPICS: Final = frozenset({"metadata", "describe_topic_partitions"})
"""Their errors are always about a topic, and their responses are of no use without the rest."""
_MAY_NAME_NO_TOPIC: Final = _DESCRIBES_TOPICS | {"offset_fetch", "elect_leaders"}
_LISTS_OTHER_THINGS: Final = frozenset({"describe_log_dirs", "describe_user_scram_credentials"})
"""Their responses need not list what their requests do."""
_HEARTBEATS: Final = ("consumer_group_heartbeat", "share_group_heartbeat", "streams_group_heartbeat")
_KEY_TYPES: Final = {0: "group", 1: "transactional_id"}
_LISTED: Final = {
    "groups": "group",
    "groups_names": "group",
    "group_ids": "group",
    "transactional_ids": "transactional_id",
}
_FIELDS: Final = {
    "group_id": "group",
    "member_id": "member_id",
    "group_instance_id": "group_instance_id",
    "instance_id": "group_instance_id",
    "transactional_id": "transactional_id",
    "v3_and_below_transactional_id": "transactional_id",
    "isolation_level": "isolation_level",
    "committed": "committed",
}
"""The fields of requests, and those of `SeenRequest` that they go to."""


class MessageCall:
    """`handle` is the real handler. `topic_names` are by topic id."""

    def __init__(self, route: Route, request: Any, handle: Callable[[Any], Any], topic_names: TopicNames) -> None:
        self._route = route
        self._api = route.api.name
        self._request = request
        self._handle = handle
        self._names = topic_names
        self._kind = response_class(self._api, route.version)
        self._parts = list(walk(request, topic_names))

    @property
    def library(self) -> str:
        """For ApiVersions: the name and version of the client's software."""
        return " ".join(getattr(self._request, f"client_software_{field}", "") for field in ("name", "version")).strip()

    def fields(self) -> dict[str, Any]:
        """Returns what the request says, as arguments of `SeenRequest`. Of several groups or ids, it has the first."""
        request = self._request
        arguments: dict[str, Any] = {}
        for part in reversed([part for part in self._parts if part.topic is None]):
            arguments |= {
                to: value for name, to in _FIELDS.items() if (value := sent_value(part.entity, name)) is not None
            }
        for name, to in _LISTED.items():
            if isinstance(first := next(iter(getattr(request, name, ())), None), str):
                arguments[to] = first
        if self._api == "find_coordinator" and (to := _KEY_TYPES.get(getattr(request, "key_type", 0), "")):
            arguments[to] = getattr(request, "key", None) or next(iter(getattr(request, "coordinator_keys", ())), None)
        arguments["member_id"] = arguments.get("member_id") or None
        if self._api in _HEARTBEATS:
            epoch = request.member_epoch
            return arguments | {"membership": None if epoch > 0 else "leave" if epoch < 0 else "join"}
        return arguments | {"partitions": tuple(_asked(part) for part in self._parts if _is_partition(part))}

    def start(self) -> Awaitable[bytes]:
        return self._encoded(self._handle(self._request))

    def _encoded(self, result: Any) -> Awaitable[bytes]:
        if type(result) is not bytes and inspect.isawaitable(result):
            work = start_awaited(result)
            task = start_awaited(self._wait_for(work))
            task.add_done_callback(lambda _: work.cancel())  # also if the task is cancelled before its first step
            return task
        done: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        done.set_result(self._encode(result))
        return done

    async def _wait_for(self, work: Awaitable[Any]) -> bytes:
        return self._encode(await work)

    def _encode(self, response: Any) -> bytes:
        return b"".join(encoded_response(self._route, response))

    def _decode(self, response: bytes) -> Any:
        return decode(self._kind, response)[0]

    # --- errors ----------------------------------------------------------------------------------------------

    def can_fail(self, rule: FaultRule) -> bool:
        if self._api not in _MAY_NAME_NO_TOPIC or any(map(_is_partition, self._parts)):
            return True
        return rule.fails_whole_response and self._api not in _DESCRIBES_TOPICS

    def refuse(self, rule: FaultRule) -> Awaitable[bytes]:
        if self._api in _DESCRIBES_TOPICS or (self._api in _LISTS_OTHER_THINGS and not rule.fails_whole_response):
            return self._encoded(self._fail_result(self.start(), rule))
        nothing = empty_response(self._kind, self._request)
        rest = only(self._request, self._names, lambda topic, partition: not rule.fails(topic, partition))
        if rest is None or not has_parts(self._kind):
            return self._encoded(self._failed(nothing, rule))
        if self._api == "add_partitions_to_txn":  # it adds all partitions or none
            nothing = with_error(nothing, self._names, ErrorCode.OPERATION_NOT_ATTEMPTED, lambda part: part.is_leaf)
            return self._encoded(self._failed(nothing, rule))
        refused = self._failed(empty_response(self._kind, only(self._request, self._names, rule.fails)), rule)
        return self._encoded(self._merge(self._encoded(self._handle(rest)), refused))

    async def _fail_result(self, response: Awaitable[bytes], rule: FaultRule) -> bytes:
        return self.with_error(await response, rule)

    async def _merge(self, response: Awaitable[bytes], refused: Any) -> Any:
        return merged(self._decode(await response), refused, self._names)

    def with_error(self, response: bytes, rule: FaultRule) -> bytes:
        return self._encode(self._failed(self._decode(response), rule))

    def _failed(self, response: Any, rule: FaultRule) -> Any:
        def fails(part: Part) -> bool:
            if self._api in _DESCRIBES_TOPICS:
                is_place = part.is_leaf or rule.selector.partition is None or rule.fails_whole_response
                return part.topic is not None and is_place and rule.fails(part.topic, part.partition)
            if rule.fails_whole_response or not has_parts(self._kind):
                return True
            return part.is_leaf and (self._api in _LISTS_OTHER_THINGS or rule.fails(part.topic, part.partition))

        return with_error(response, self._names, error_of(rule), fails)

    def with_throttle(self, response: bytes, pause_ms: int) -> bytes:
        return b"".join(with_throttle_time(self._route, (response,), pause_ms))

    # --- the response ----------------------------------------------------------------------------------------

    def describe(self, request: SeenRequest, response: bytes) -> SeenRequest:
        if self._api == "api_versions":  # it begins with its error, and the rest is long
            number = int.from_bytes(response[:2], "big", signed=True)
            return replace(request, error=ErrorCode.of(number).name) if number else request
        message = self._decode(response)
        parts = list(walk(message, self._names))
        errors = [part.error for part in parts if part.error]
        error = min(errors, key=lambda name: name == ErrorCode.OPERATION_NOT_ATTEMPTED.name, default=None)
        request = replace(request, error=error, member_id=getattr(message, "member_id", None) or request.member_id)
        if self._api == "streams_group_heartbeat":  # it names tasks, and no partitions
            has_news = message.active_tasks is not None
            return replace(request, membership=request.membership or "assignment") if has_news else request
        if self._api in _HEARTBEATS:
            return self._assigned(request, message.assignment) if self._has_new_assignment(message) else request
        results = {(part.topic, part.partition): part for part in parts if part.topic is not None}
        asked = request.partitions
        if self._api == "offset_fetch" and not asked:  # it has asked for all offsets of the group
            asked = tuple(
                SeenPartition(topic=part.topic or "", partition=part.partition) for part in parts if _is_partition(part)
            )
        return replace(request, partitions=tuple(self._answered(partition, results) for partition in asked))

    def _answered(self, asked: SeenPartition, results: dict[tuple[str, int | None], Part]) -> SeenPartition:
        result = results.get((asked.topic, asked.partition))
        if result is None:
            return asked
        if asked.partition is None or self._api not in ("offset_fetch", "list_offsets"):
            return replace(asked, error=result.error)
        offset = _listed_offset(result.entity) if self._api == "list_offsets" else result.entity.committed_offset
        return replace(asked, error=result.error, offset=None if offset < 0 else offset)

    def _has_new_assignment(self, response: Any) -> bool:
        """Returns True if the response changes the member's assignment.

        A member that needs aliases is sent its assignment in every response (`topic_aliases.py`).
        """
        if response.assignment is None or self._api != "share_group_heartbeat":
            return response.assignment is not None
        return response.member_epoch != self._request.member_epoch or self._request.subscribed_topic_names is not None

    def _assigned(self, request: SeenRequest, assignment: Any) -> SeenRequest:
        partitions = tuple(
            SeenPartition(topic=topic_name(topic.topic_id, self._names), partition=number)
            for topic in assignment.topic_partitions
            for number in topic.partitions
        )
        return replace(request, partitions=partitions, membership=request.membership or "assignment")


def _is_partition(part: Part) -> bool:
    """Returns True for a partition, and for a topic that lists none."""
    return part.is_leaf and part.topic is not None


def _listed_offset(partition: Any) -> int:
    """Returns the offset in a partition of a ListOffsets response.

    Version 0 of ListOffsets gives a list, which begins with the offset that was asked for.
    """
    return int(partition.offset if hasattr(partition, "offset") else next(iter(partition.old_style_offsets), -1))


def _asked(part: Part) -> SeenPartition:
    entity = part.entity
    return SeenPartition(
        topic=part.topic or "",
        partition=part.partition,
        offset=getattr(entity, "committed_offset", getattr(entity, "offset", None)),
        timestamp=getattr(entity, "timestamp", None),
    )
