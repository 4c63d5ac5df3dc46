"""Topics that other registries have written, and records that make no sense."""

import json
import uuid

import pytest
from harness.registry_api import RegistryApi, record
from harness.schemas_topic import SchemasTopic
from klamm.operations.archive.manifest import ArchivedTopic
from klamm.operations.archive.schema_log import without_lost_races
from klamm.registry.log import UnusableTopicError

V1, V2 = record(id="int"), record(id="long")


def topic_of(*records: tuple[object, object]) -> SchemasTopic:
    topic = SchemasTopic()
    for pair in records:
        topic.append(*(each if each is None or isinstance(each, bytes) else json.dumps(each).encode() for each in pair))
    return topic


def key(subject: str, version: int = 1, **more: object) -> dict[str, object]:
    return {"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1, **more}


def test_confluents_topic_is_read_without_parsing_and_can_be_changed() -> None:
    old_key = {"subject": "gone", "version": 1, "magic": 0, "keytype": "SCHEMA"}
    topic = topic_of(
        ({"keytype": "NOOP", "magic": 0}, None),
        (key("a"), {"id": 1, "schema": "no library parses this", "deleted": False}),
        (key("a", 2, magic=0), {"id": 2, "schema": V1}),
        (key("a", 2), {"id": 2, "schema": V1, "ruleSet": {"domainRules": [{"name": "x"}]}, "guid": "theirs"}),
        (old_key, {"id": 3, "schema": V2}),
        (key("gone"), None),
        (key("soft"), {"id": 4, "schema": V2}),
        ({"keytype": "DELETE_SUBJECT", "subject": "soft", "magic": 0}, {"subject": "soft", "version": 1}),
        ({"keytype": "CLEAR_SUBJECT", "subject": "soft", "magic": 0}, {"subject": "soft"}),
        ({"keytype": "CONFIG", "subject": None, "magic": 0}, {"compatibilityLevel": "NONE", "normalize": None}),
        ({"keytype": "MODE", "subject": "a", "magic": 0}, {"mode": "READONLY"}),
        ({"keytype": "MODE", "subject": "a", "magic": 0}, None),
        ({"keytype": "CONTEXT", "tenant": "default", "context": ".x", "magic": 0}, {"context": ".x"}),
    )
    with RegistryApi(topic) as api:
        assert api("GET /subjects?deleted=true") == ["a", "soft"]
        assert api("GET /config") == {"compatibilityLevel": "NONE"}
        assert api("GET /schemas/guids/theirs")["ruleSet"] == {"domainRules": [{"name": "x"}]}
        assert api.register("a", "no library parses this") == (1, 1)
        assert api.parser.checks == api.store.counters["odd_records"] == 0
        assert api.register("a", record(id="float")) == (5, 3)
        api("DELETE /subjects/a/versions/1")
        expected = api("GET /schemas?deleted=true")
        api.settle()
    with RegistryApi(topic) as api:
        assert api("GET /schemas?deleted=true") == expected


def test_karapace_deletes_with_an_empty_value() -> None:
    topic = topic_of((key("a"), {"id": 1, "schema": V1}), (key("b"), {"id": 2, "schema": V2}), (key("a"), b""))
    with RegistryApi(topic) as api:
        assert [(each["subject"], each["schemaType"]) for each in api("GET /schemas")] == [("b", "AVRO")]


def test_redpandas_losers_do_not_count_and_are_not_deleted() -> None:
    topic = topic_of(
        (key("a", seq=0, node=0), {"id": 1, "schema": V1}),
        (key("a", seq=0, node=1), {"id": 1, "schema": V2}),
        (key("b", seq=2, node=0), {"id": 2, "schema": V2}),
        (key("b", seq=2, node=0), None),
    )
    with RegistryApi(topic) as api:
        assert [(each["subject"], each["schema"]) for each in api("GET /schemas")] == [("a", V1)]
        api.settle()
        assert (api.store.counters["void_records"], len(topic.history)) == (1, 4)


@pytest.mark.parametrize(
    "odd",
    [
        (None, b"x"),
        (b"\xff", b"x"),
        ([], {}),
        ({"keytype": "FUTURE"}, {}),
        (key("b", "1"), {}),  # type: ignore[arg-type]
        (key("b"), b"[" * 100_000),
        (key("b"), {"id": "2", "schema": V1}),
        (key("b"), {"id": 2, "schema": V1, "references": [{"name": "n", "subject": "s", "version": 2**40}]}),
        (key("b"), {"id": 2, "schema": V1, "removes": [1]}),
    ],
    ids=range(9),
)
def test_an_odd_record_is_counted_logged_and_left_alone(
    odd: tuple[object, object], caplog: pytest.LogCaptureFixture
) -> None:
    with RegistryApi(topic_of(odd, (key("a"), {"id": 1, "schema": V1}))) as api:
        assert api("GET /subjects") == ["a"]
        api.settle()
        assert (api.store.counters["odd_records"], len(api.topic.history)) == (1, 2)
    assert "registry_record_skipped offset=0" in caplog.text


def test_an_id_that_was_given_twice_is_not_given_for_the_older_schema_again() -> None:
    with RegistryApi(topic_of((key("a"), {"id": 1, "schema": V1}), (key("b"), {"id": 1, "schema": V2}))) as api:
        assert api.store.counters["odd_records"] == 1
        assert api("GET /schemas/ids/1")["schema"] == V2
        assert api.register("c", V1) == (2, 1)


def test_an_id_that_was_given_twice_keeps_its_meaning_after_compaction() -> None:
    older, newer = {"id": 1, "schema": V1, "ts": 1}, {"id": 1, "schema": V2, "ts": 2}
    topic = topic_of((key("a"), older), (key("b"), newer))
    with RegistryApi(topic) as api:
        api("DELETE /subjects/a/versions/1")
        api.settle()
    with RegistryApi(topic) as api:
        assert api("GET /schemas/ids/1")["schema"] == V2


def test_a_backup_with_the_record_of_a_lost_race_can_be_restored() -> None:
    topic_id = uuid.UUID(int=7)
    with RegistryApi(SchemasTopic(topic_id.hex)) as api:
        api.register("a", V1)
    loser = key("b", seq=0, node=1, topic=topic_id.hex)
    api.topic.append(json.dumps(loser).encode(), json.dumps({"id": 1, "schema": V2}).encode())
    copy = SchemasTopic("second")
    saved = ArchivedTopic("_schemas", str(topic_id), 1, 1, {}, "_schemas")
    for each in without_lost_races(api.topic.history, saved):  # type: ignore[arg-type]
        copy.append(each.key, each.value)
    with RegistryApi(copy) as restored:
        assert (restored("GET /subjects"), len(copy.history)) == (["a"], 1)


@pytest.mark.parametrize("shift", [0, 1])
def test_a_copy_of_the_topic_counts_only_at_the_same_offsets(shift: int) -> None:
    with RegistryApi() as api:
        api.register("a", V1)
    copy = SchemasTopic("second")
    for each in [(b'{"keytype":"NOOP"}', None)] * shift + [(each.key, each.value) for each in api.topic.history]:
        copy.append(*each)
    if shift:
        with pytest.raises(UnusableTopicError, match="is a copy"), RegistryApi(copy):
            pass
    else:
        with RegistryApi(copy) as restored:
            assert restored("GET /subjects") == ["a"]
