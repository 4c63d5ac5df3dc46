"""Every change leaves a line with the principal, the address and the names, and no line has a secret."""

import logging
from typing import Any
from uuid import uuid4

import pytest
from harness.fake_controllers import until
from harness.one_controller import OneController, register_command
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.image import MetadataImage
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.controller.change_audit import log_changes
from klamm.proto.command_pb2 import Command
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_TOPIC, MetadataRecord

WHO = "changed principal='User:ann' host=10.0.0.1 "
ACL = {
    "resource_type": 2,
    "pattern_type": 3,
    "resource_name": "orders",
    "principal": "User:eve",
    "host": "*",
    "operation": 2,
    "permission": 3,
}
EVE = ScramCredential.of_salted_password("eve", ScramMechanism(2), b"hush" * 16, b"hush" * 4, 4096).to_message()
SETTING = {"resource_type": CONFIG_RESOURCE_TOPIC, "resource_name": "orders"}
CHANGES: list[tuple[dict[str, Any], str]] = [
    (
        {"create_topics": {"topics": [{"name": "orders", "num_partitions": 2, "replication_factor": 1}]}},
        "name='orders'",
    ),
    ({"create_partitions": {"topics": [{"name": "orders", "count": 5}]}}, "what=partitions topic='orders' count=3"),
    (
        {"incremental_alter_configs": {"resources": [SETTING | {"configs": [{"name": "retention.ms", "value": "5"}]}]}},
        "resource_name='orders' key='retention.ms' value='5'",
    ),
    ({"create_acls": {"entries": [ACL]}}, "acl_principal='User:eve' acl_host='*' operation='ALL' permission='ALLOW'"),
    ({"delete_acls": {"filters": [ACL]}}, "permission='ALLOW' removed=True"),
    ({"alter_scram_credentials": {"upsertions": [EVE]}}, "what=scram_credential user='eve'"),
    (
        {
            "alter_client_quotas": {
                "quotas": [{"entity": [{"type": "user", "name": "eve"}], "key": "producer_byte_rate", "value": 9}]
            }
        },
        "type.0='user' name.0='eve' key='producer_byte_rate' value=9.0",
    ),
    ({"delete_topics": {"topics": [{"name": "orders"}]}}, "what=remove_topic topic='orders' command='delete_topics'"),
    ({"remove_controller": {"controller_id": 7}}, "controller_id=7"),
]


def of_ann(**content: Any) -> Command:
    return Command(request_id=uuid4().bytes, principal="User:ann", client_host="10.0.0.1", **content)


@pytest.fixture
def lines(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    caplog.set_level(logging.INFO, "klamm.node.security.audit_trail")
    return caplog


@pytest.mark.hole("21-no-audit-trail")
async def test_every_change_leaves_a_line_that_says_who_made_it(lines: pytest.LogCaptureFixture) -> None:
    node = OneController()
    node.raft.lead()
    await until(lambda: node.controller.is_active)
    await node.sessions.stop()  # the broker sends no heartbeats, and must not be fenced
    node.machine.on_change = lambda: None
    lines.clear()
    register = register_command()
    register.register_broker.metadata_version = METADATA_VERSION
    epoch = (await node.submit(register)).register_broker.broker_epoch
    unfence: Any = {"broker_id": 1, "broker_epoch": epoch}
    await node.controller.propose(Command(request_id=uuid4().bytes, unfence_broker=unfence))
    await node.submit(of_ann(delete_topics={"topics": [{"name": "missing"}]}))
    assert "changed" not in lines.text, "neither the routine of nodes, nor what has failed"
    for content, words in CHANGES:
        lines.clear()
        response = await node.submit(of_ann(**content))
        assert [line for line in lines.messages if line.startswith(WHO) and words in line], (
            lines.messages,
            response,
        )
        assert "hush" not in lines.text
    await node.stop()


@pytest.mark.parametrize("kind", [field.name for field in MetadataRecord.DESCRIPTOR.fields])
def test_no_kind_of_record_is_left_out(kind: str, lines: pytest.LogCaptureFixture) -> None:
    record = MetadataRecord()
    getattr(record, kind).SetInParent()
    log_changes(of_ann(), [record], MetadataImage.empty())
    assert [line.startswith(WHO) for line in lines.messages] == [True]


def test_a_secret_setting_is_logged_without_its_value_even_if_no_client_is_named(
    lines: pytest.LogCaptureFixture,
) -> None:
    record = MetadataRecord()
    record.config.key, record.config.value = "listener.name.a.ssl.keystore.password", "hush"
    log_changes(Command(), [record], MetadataImage.empty())
    assert "keystore.password' value='(hidden)'" in lines.text
