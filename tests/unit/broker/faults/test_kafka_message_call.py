"""Errors and descriptions for the APIs that go through kio's messages, without a broker."""

import asyncio
import os
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from datetime import UTC, datetime
from random import Random
from typing import Any, get_args, get_origin

import pytest
from harness.kafka_messages import message_of
from klamm.broker.faults.kafka_message_call import MessageCall
from klamm.broker.faults.kafka_tree import _made, empty_response, walk
from klamm.broker.kafka.decoder import without_none
from klamm.broker.kafka.messages import class_name, request_class, response_class
from klamm.broker.kafka.route import find_route
from klamm.broker.kafka.table import APIS, Api
from klamm.faults.api_errors import API_ERRORS, REQUEST_ERRORS
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenRequest
from klamm.proto.errors import ErrorCode

BY_NAME = {api.name: api for api in APIS.values()}
ALL_VERSIONS = bool(os.environ.get("KLAMM_ALL_VERSIONS"))
"""Importing kio's messages takes most of the time, so usually only the oldest and the newest version are tried."""


def message(kind: Any, given: dict[str, Any]) -> Any:
    """Fields that this version lacks are ignored, and those that are not given are blank."""
    values = {}
    for field in (each for each in fields(kind) if each.name in given):
        hint, value = without_none(field.type)[0], given[field.name]
        if get_origin(hint) is tuple and value is not None:
            element = get_args(hint)[0]
            value = tuple(message(element, each) if is_dataclass(element) else each for each in value)
        values[field.name] = value
    return _made(kind, values)


def rule_of(error: str, *, whole: bool = False, **selector: Any) -> FaultRule:
    return FaultRule(Selector(**selector), Action(kind="error", error=error, whole_response=whole))


class Served:
    """A call whose handler succeeds, and remembers what it was asked."""

    def __init__(self, name: str, version: int, request: Any, response: dict[str, Any] | None = None) -> None:
        route = find_route(BY_NAME[name].key, version)
        self._kind = response_class(name, version)
        self._response = response
        self.handled: list[Any] = []
        request = message(request_class(name, version), request) if isinstance(request, dict) else request
        self.call = MessageCall(route, request, self._handle, {})
        known = {"began": 0.0, "answered": None, "broker": 1, "connection": 1, "client": "", "version": version}
        self.asked = SeenRequest(api=class_name(name, ""), **known, **self.call.fields())

    def _handle(self, request: Any) -> Any:
        self.handled.append(request)
        return empty_response(self._kind, request) if self._response is None else message(self._kind, self._response)

    async def refused(self, rule: FaultRule) -> SeenRequest:
        self.body = await self.call.refuse(rule)
        return self.call.describe(self.asked, self.body)

    async def done(self, rule: FaultRule | None = None) -> SeenRequest:
        body = await self.call.start()
        return self.call.describe(self.asked, body if rule is None else self.call.with_error(body, rule))


def run(call: Callable[..., Any], *arguments: Any) -> Any:
    return asyncio.run(call(*arguments))


def errors(seen: SeenRequest) -> list[tuple[str, int | None, str | None]]:
    return [(each.topic, each.partition, each.error) for each in seen.partitions]


def test_every_api_that_is_served_has_errors_and_all_of_them_exist() -> None:
    assert set(API_ERRORS) == {class_name(name, "") for name in BY_NAME}
    assert {*REQUEST_ERRORS, *(name for names in API_ERRORS.values() for name in names)} <= set(ErrorCode.__members__)


class _NothingEmpty(Random):
    """Makes `message_of` fill every list and every field that may be null."""

    def random(self) -> float:
        return 0.9

    def choice(self, options: Any) -> Any:
        return 2 if tuple(options) == (0, 1, 2) else options[-1]


@pytest.mark.job("slow")
async def test_every_error_reaches_the_client_of_every_api() -> None:
    async def check(api: Api, version: int) -> None:
        request = message_of(request_class(api.name, version), _NothingEmpty(), texts=["t"])
        served, names = Served(api.name, version, request), API_ERRORS[class_name(api.name, "")]
        topics = {None, *(each.topic for each in served.asked.partitions)}
        for name in {"UNKNOWN_SERVER_ERROR", names[0], names[-1]}:
            for rule in (rule_of(name, whole=whole, topic=topic) for whole in (False, True) for topic in topics):
                assert served.call.can_fail(rule), (api.name, version, rule)
                seen = await served.refused(rule), await served.done(rule)
                assert [each.error for each in seen] == [name, name], (api.name, version, rule)

    for api in (each for each in APIS.values() if not each.by_hand):
        versions = range(api.min_version, api.max_version + 1)
        for version in versions if ALL_VERSIONS else {versions[0], versions[-1]}:
            await check(api, version)


COMMIT = {
    "group_id": "billing",
    "member_id": "m",
    "topics": [
        {"name": "a", "partitions": [{"partition_index": n, "committed_offset": 5 + n} for n in (0, 1)]},
        {"name": "b", "partitions": [{"partition_index": 0, "committed_offset": 9}]},
    ],
}


def test_only_the_other_partitions_of_a_commit_are_committed() -> None:
    served = Served("offset_commit", 8, COMMIT)
    seen = run(served.refused, rule_of("OFFSET_METADATA_TOO_LARGE", topic="a", partition=0))
    assert errors(seen) == [("a", 0, "OFFSET_METADATA_TOO_LARGE"), ("a", 1, None), ("b", 0, None)]
    assert (seen.group, seen.member_id, [each.offset for each in seen.partitions]) == ("billing", "m", [5, 6, 9])
    assert [part[:2] for part in walk(served.handled[0], {}) if part.is_leaf] == [("a", 1), ("b", 0)]
    assert [each.name for each in served.call._decode(served.body).topics] == ["a", "b"]


def test_an_error_about_the_group_is_for_all_partitions() -> None:
    served = Served("offset_commit", 8, COMMIT)
    seen = run(served.refused, rule_of("REBALANCE_IN_PROGRESS", topic="b"))
    assert ({each.error for each in seen.partitions}, served.handled) == ({"REBALANCE_IN_PROGRESS"}, [])


def test_a_transaction_gets_all_partitions_or_none() -> None:
    request = {"v3_and_below_transactional_id": "id", "v3_and_below_topics": [{"name": "a", "partitions": [0, 1]}]}
    served = Served("add_partitions_to_txn", 3, request)
    seen = run(served.refused, rule_of("TOPIC_AUTHORIZATION_FAILED", partition=1))
    assert errors(seen) == [("a", 0, "OPERATION_NOT_ATTEMPTED"), ("a", 1, "TOPIC_AUTHORIZATION_FAILED")]
    assert (seen.transactional_id, seen.error, served.handled) == ("id", "TOPIC_AUTHORIZATION_FAILED", [])


@pytest.mark.parametrize(("version", "depth"), [(1, 2), (7, 0), (9, 1)])
def test_an_error_of_the_coordinator_is_where_each_version_of_offset_fetch_has_it(version: int, depth: int) -> None:
    group = {"group_id": "billing", "topics": [{"name": "a", "partition_indexes": [0]}]}
    served = Served("offset_fetch", version, {**group, "groups": [group]})
    assert run(served.refused, rule_of("COORDINATOR_LOAD_IN_PROGRESS")).group == "billing"
    found = [each.error for each in walk(served.call._decode(served.body), {})]
    assert found == [*[None] * depth, "COORDINATOR_LOAD_IN_PROGRESS"]


def test_metadata_keeps_its_brokers_and_needs_a_topic() -> None:
    partitions = [{"partition_index": n, "leader_id": 1} for n in (0, 1)]
    response = {"brokers": [{"node_id": 1}], "topics": [{"name": "a", "partitions": partitions}]}
    served = Served("metadata", 13, {"topics": [{"name": "a"}]}, response)
    for selector, leaders in (({"partition": 1}, [1, -1]), ({}, [])):
        assert run(served.refused, rule_of("LEADER_NOT_AVAILABLE", **selector)).error == "LEADER_NOT_AVAILABLE"
        decoded = served.call._decode(served.body)
        assert (len(decoded.brokers), [each.leader_id for each in decoded.topics[0].partitions]) == (1, leaders)
    assert not Served("metadata", 13, {"topics": []}).call.can_fail(rule_of("LEADER_NOT_AVAILABLE", whole=True))


@pytest.mark.parametrize(
    ("name", "version", "given", "response", "expected"),
    [
        ("find_coordinator", 0, {"key": "g"}, None, {"group": "g"}),
        ("find_coordinator", 4, {"key_type": 1, "coordinator_keys": ["id"]}, None, {"transactional_id": "id"}),
        ("join_group", 9, {"group_id": "g"}, {"member_id": "new"}, {"group": "g", "member_id": "new"}),
        ("leave_group", 5, {"group_id": "g", "members": [{"member_id": "m"}]}, None, {"member_id": "m"}),
        ("offset_fetch", 8, {"groups": [{"group_id": "g"}]}, None, {"group": "g"}),
        ("add_partitions_to_txn", 4, {"transactions": [{"transactional_id": "id"}]}, None, {"transactional_id": "id"}),
        ("delete_groups", 2, {"groups_names": ["g"]}, None, {"group": "g", "partitions": ()}),
        ("end_txn", 5, {"transactional_id": "id"}, None, {"transactional_id": "id", "committed": False}),
        ("consumer_group_heartbeat", 1, {"member_epoch": -1}, None, {"membership": "leave"}),
        ("consumer_group_heartbeat", 1, {"member_epoch": 3}, None, {"membership": None, "is_routine": True}),
    ],
)
def test_what_is_seen(name: str, version: int, given: Any, response: Any, expected: dict[str, Any]) -> None:
    seen = run(Served(name, version, given, response).done)
    assert {field: getattr(seen, field) for field in expected} == expected


def test_a_transaction_without_a_start_time_is_described() -> None:
    """That is -1 on the wire, which kio's own decoder refuses."""
    state = {"transactional_id": "id", "transaction_start_time": datetime.fromtimestamp(-0.001, UTC)}
    served = Served("describe_transactions", 0, {"transactional_ids": ["id"]}, {"transaction_states": [state]})
    assert run(served.done).transactional_id == "id"


def test_offsets_that_are_looked_up_are_seen() -> None:
    asked = {"isolation_level": 1, "topics": [{"name": "a", "partitions": [{"partition_index": 0, "timestamp": -2}]}]}
    found = {"topics": [{"name": "a", "partitions": [{"partition_index": 0, "offset": 4, "committed_offset": 7}]}]}
    seen = run(Served("list_offsets", 11, asked, found).done)
    assert (seen.isolation_level, seen.partitions[0].timestamp, seen.partitions[0].offset) == (1, -2, 4)
    assert run(Served("offset_fetch", 7, {"topics": None}, found).done).partitions[0].offset == 7
    assert run(Served("offset_fetch", 7, {"topics": [{"name": "a"}]}).done).partitions[0].offset is None
