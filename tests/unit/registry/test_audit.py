"""What the registry writes to the audit trail."""

import logging
from collections.abc import Iterator

import pytest
from harness.registry_api import RegistryApi, User, record
from harness.schemas_topic import TopicLog
from klamm.node.security import audit_trail
from klamm.registry.app import ROUTES
from klamm.registry.log import LogError

SCHEMA = record(secret_field="int")
CHANGES = {
    "PUT /config": "set_schema_config subject='' compatibilityLevel='NONE' defaultMetadata='(hidden)'",
    "PUT /config/a": "set_schema_config subject='a' compatibilityLevel='NONE' defaultMetadata='(hidden)'",
    "PUT /mode": "set_schema_mode subject='' mode='READWRITE'",
    "PUT /mode/a": "set_schema_mode subject='a' mode='READWRITE'",
    "DELETE /config": "remove_schema_config subject=''",
    "DELETE /config/a": "remove_schema_config subject='a'",
    "DELETE /mode": "remove_schema_mode subject=''",
    "DELETE /mode/a": "remove_schema_mode subject='a'",
    "POST /subjects/a/versions": "register_schema subject='a' version=2 id=2",
    "DELETE /subjects/a/versions/1": "soft_delete_version subject='a' version=1 id=1",
    "DELETE /subjects/a/versions/1?permanent=true": "delete_versions_permanently subject='a' versions='1'",
    "DELETE /subjects/a": "soft_delete_subject subject='a'",
    "DELETE /subjects/a?permanent=true": "delete_versions_permanently subject='a' versions='2'",
}
CHANGE_NOTHING = {
    "POST /",
    "POST /subjects/a",
    "POST /compatibility/subjects/a/versions",
    "POST /compatibility/subjects/a/versions/1",
    "DELETE /contexts/x",
}


@pytest.fixture
def admin(caplog: pytest.LogCaptureFixture) -> Iterator[RegistryApi]:
    with RegistryApi(access=User("admin", is_operator=True)) as api:
        api.register("a", record())
        caplog.set_level(logging.INFO, audit_trail.logger.name)
        caplog.clear()
        yield api


def trail(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [each.getMessage() for each in caplog.records if each.name == audit_trail.logger.name]


@pytest.mark.hole("36-unlogged-change")
def test_every_change_of_the_registry_leaves_a_line(admin: RegistryApi, caplog: pytest.LogCaptureFixture) -> None:
    routes = {
        f"{method} {path.format(subject='a', version=1, context='x')}"
        for path, handlers in ROUTES.items()
        for method in handlers.keys() - {"GET"}
    }
    assert routes == {request.partition("?")[0] for request in CHANGES} | CHANGE_NOTHING
    metadata = {"properties": {"key": "secret"}}
    for request in CHANGES:
        admin(request, schema=record(a=("int", 0)), compatibility="NONE", defaultMetadata=metadata, mode="READWRITE")
    for request in CHANGE_NOTHING:
        admin.send(request, json={"schema": SCHEMA})
    assert trail(caplog) == [f"changed principal='User:admin' host=127.0.0.1 what={each}" for each in CHANGES.values()]


def test_a_change_that_may_have_been_stored_leaves_a_line(
    admin: RegistryApi, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def append(log: TopicLog, key: bytes, value: bytes) -> int:
        log.topic.append(key, value)
        log.topic.is_down = True
        raise LogError("connection lost")

    monkeypatch.setattr(TopicLog, "append", append)
    assert admin.refusal("DELETE /subjects/a") == 50002
    (line,) = trail(caplog)
    assert line.endswith("what=soft_delete_subject subject='a' outcome='unknown'")


@pytest.mark.hole("36-unlogged-refusal")
def test_refusals_leave_a_line_and_shorter_lists_do_not(admin: RegistryApi, caplog: pytest.LogCaptureFixture) -> None:
    schema_id, _ = admin.register("orders-value", SCHEMA)
    caplog.clear()
    with RegistryApi(admin.topic, User("mallory", "mine")) as mallory:
        assert mallory("GET /subjects") == ["a"]
        for request in ("GET /subjects/orders-value/versions", f"GET /schemas/ids/{schema_id}", "PUT /config"):
            assert mallory.refusal(request) == 40301
        assert mallory.refusal("POST /subjects/a/versions", schema=record(a=("int", 0))) == 40301
    assert [
        line.removeprefix("registry_denied principal='User:mallory' host=127.0.0.1 ") for line in trail(caplog)
    ] == [
        "action=read subject='orders-value'",
        f"action=read id='{schema_id}'",
        "action=configure subject=''",
        "action=evolve subject='a'",
    ]
