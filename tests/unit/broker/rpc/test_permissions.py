"""DescribeRights: who may ask, and what bounds the question."""

import asyncio
from typing import Any

import pytest
from harness.grpc_service import Call, Refused, grpc_service
from klamm.cluster.image import MetadataImage
from klamm.node.security.authorization import Authorization
from klamm.proto.access_control import ANONYMOUS, Operation, ResourceType
from klamm.proto.broker_pb2 import DescribeRightsRequest, DescribeRightsResponse
from klamm.proto.identifiers import PERMISSIONS_PER_REQUEST_MAX

READ = {"operation": Operation.READ, "resource_type": ResourceType.TOPIC}


def ask(super_users: set[str], **fields: Any) -> DescribeRightsResponse:
    service = grpc_service(authorization=Authorization(True, frozenset(super_users)), image=MetadataImage.empty)
    call: Any = Call("ipv4:127.0.0.1:5000")
    return asyncio.run(service.DescribeRights(DescribeRightsRequest(**fields), call))


def test_everybody_may_ask_who_they_are() -> None:
    assert ask(set()) == DescribeRightsResponse(principal=ANONYMOUS, has_authorizer=True)


@pytest.mark.parametrize("fields", [{"principal": ""}, {"certificate": b"x"}, {"rights": [READ]}])
def test_any_other_question_takes_a_permission_on_the_cluster(fields: dict[str, Any]) -> None:
    with pytest.raises(Refused, match="Describe on the cluster"):
        ask(set(), **fields)


@pytest.mark.parametrize(("principal", "allowed"), [("User:root", True), ("User:ann", False), ("", False)])
def test_the_permissions_are_those_of_the_named_client(principal: str, allowed: bool) -> None:
    response = ask({ANONYMOUS, "User:root"}, principal=principal, rights=[READ, {**READ, "resource_name": "orders"}])
    assert list(response.allowed) == [allowed, allowed]


@pytest.mark.parametrize(
    "fields",
    [
        {"certificate": b""},
        {"certificate": b"junk"},
        {"principal": "x" * 2000},
        {"rights": [{**READ, "operation": 99}]},
        {"rights": [READ] * (PERMISSIONS_PER_REQUEST_MAX + 1)},
    ],
)
def test_bad_questions_are_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(Refused, match="INVALID_REQUEST"):
        ask({ANONYMOUS}, **fields)
