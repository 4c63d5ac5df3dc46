"""Who may see which warnings about clients, and how those of several brokers become one list."""

import asyncio
from typing import Any

import pytest
from harness.access_permissions import entry
from harness.grpc_service import Call, Refused, grpc_service
from klamm.client.admin.client_warnings import joined
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import access_control_record
from klamm.cluster.security.acls import AccessControlEntry, Operation, ResourceType
from klamm.node.security.authorization import Authorization
from klamm.proto.broker_pb2 import ListClientWarningsRequest, ListClientWarningsResponse
from klamm.proto.client_warnings.catalog import WarningKind
from klamm.proto.errors import NodeNotReadyError
from klamm.proto.identifiers import MetadataOffset

CLUSTER = entry(Operation.DESCRIBE, ResourceType.CLUSTER)


def listed(*entries: AccessControlEntry) -> ListClientWarningsResponse:
    image = MetadataImage.empty().replay([access_control_record(each) for each in entries], MetadataOffset(9))
    service = grpc_service(authorization=Authorization(True), image=lambda: image)
    add = service._parts.client_warnings.add
    add(WarningKind.WEAK_ACKS, "a", "", "", {"topic": "open", "acks": 1})
    add(WarningKind.WEAK_ACKS, "b", "", "", {"topic": "secret", "acks": 1})
    add(WarningKind.MISTYPED_TOPIC, "c", "", "", {"topic": "open", "other_topic": "secret"})
    add(WarningKind.COMMIT_PER_RECORD, "d", "", "", {"group": "secret", "count": 100})
    call: Any = Call()
    return asyncio.run(service.ListClientWarnings(ListClientWarningsRequest(), call))


def test_it_takes_a_permission_on_the_cluster_and_on_all_that_a_warning_names() -> None:
    with pytest.raises(Refused, match="Describe on the cluster"):
        listed()
    response = listed(CLUSTER, entry(Operation.DESCRIBE, ResourceType.TOPIC, "open"))
    assert [warning.client_id for warning in response.warnings] == ["a"]


def test_the_warnings_of_brokers_are_added_up_although_one_does_not_answer() -> None:
    response = listed(CLUSTER, entry(Operation.DESCRIBE, ResourceType.TOPIC, "open"))
    found = joined({1: response, 2: NodeNotReadyError("gone"), 3: response})
    assert [(warning.count, warning.brokers) for warning in found.warnings] == [(2, (1, 3))]
    assert found.unanswered == {2: "gone"}
