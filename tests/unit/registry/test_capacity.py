"""The limit on all that a registry holds."""

import pytest
from harness.registry_api import RegistryApi, User, record
from harness.schemas_topic import SchemasTopic
from klamm.registry.metrics import store_families
from klamm.registry.sizes import DELETED_ID_BYTES, entry_size
from klamm.registry.subjects import DEFAULT_CONTEXT

FIRST, SECOND = record(id="int"), record(id="int", note=("string", ""))


def full_topic() -> SchemasTopic:
    with RegistryApi() as api:
        api.register("a", FIRST)
        api.register("a", SECOND)
        api("PUT /config/a", compatibility="FULL")
        api("PUT /mode/a", mode="READONLY")
        return api.topic


def test_a_full_registry_names_the_setting_and_has_room_after_a_permanent_delete() -> None:
    with RegistryApi(bytes_max=10_000) as api:
        responses = [api.send(f"POST /subjects/s{each}/versions", json={"schema": FIRST}) for each in range(10)]
        assert responses[0].status_code == 200 and responses[-1].json()["error_code"] == 42205
        assert "max.stored.bytes" in responses[-1].text and "permanently" in responses[-1].text
        assert api.store.stored_bytes <= 10_000
        api("DELETE /subjects/s0")
        assert api.refusal("POST /subjects/s9/versions", schema=FIRST) == 42205
        api("DELETE /subjects/s0?permanent=true")
        assert api.register("s9", FIRST) == (1, 1)


def test_a_registry_above_its_limit_loads_and_refuses_only_growth() -> None:
    with RegistryApi(full_topic(), bytes_max=1) as api:
        assert api("GET /schemas/ids/2")["schema"] == SECOND
        assert api("POST /subjects/a", schema=FIRST)["version"] == 1
        api("PUT /mode/a", mode="READWRITE")
        api("PUT /config", compatibility="NONE")
        assert api.register("a", SECOND) == (2, 2)
        assert api.refusal("POST /subjects/b/versions", schema=FIRST) == 42205
        assert api.refusal("PUT /config/b", compatibility="NONE") == 42205
        assert api.refusal("PUT /config/a", defaultMetadata={"properties": {"a": "b"}}) == 42205
        assert api.refusal("PUT /mode/:.other:", mode="IMPORT") == 42205
        for path in ("/subjects/a/versions/2", "/subjects/a"):
            api(f"DELETE {path}")
            api(f"DELETE {path}?permanent=true")
        assert api("GET /subjects?deleted=true") == []


@pytest.mark.parametrize(
    "body",
    [
        {"schema": record(id="int", note=("string", "x" * 20_000))},
        {"schema": FIRST, "metadata": {"properties": {str(each): "" for each in range(200)}}},
    ],
)
def test_texts_and_metadata_count(body: dict[str, object]) -> None:
    with RegistryApi(bytes_max=20_000) as api:
        assert api.refusal("POST /subjects/a/versions", **body) == 42205


def test_deletes_give_back_all_but_contexts_and_ids_and_a_new_instance_counts_the_same() -> None:
    with RegistryApi(full_topic()) as api:
        api("PUT /mode/a", mode="READWRITE")
        api("PUT /config/a", compatibility="BACKWARD")
        api("DELETE /subjects/a")
        api("DELETE /subjects/a?permanent=true")
        api.settle()
        one_context = api.store.stored_bytes
        api.register(":.other:a", FIRST)
        api("DELETE /subjects/:.other:a")
        api("DELETE /subjects/:.other:a?permanent=true")
        api.settle()
        assert one_context == entry_size(DEFAULT_CONTEXT) + 2 * DELETED_ID_BYTES
        assert api.store.stored_bytes == one_context + entry_size(".other") + DELETED_ID_BYTES
    with RegistryApi(api.topic) as other:
        assert other.store.stored_bytes == api.store.stored_bytes
        names = {each.name for each in store_families(other.store)}
        assert {"klamm_registry_stored_bytes", "klamm_registry_stored_bytes_max"} <= names


MALLORY = User("mallory", "mine")


def fill(api: RegistryApi) -> int:
    """Registers new subjects until the user's share is full, and returns their number."""
    for count in range(100):
        response = api.send(f"POST /subjects/mine-R{len(api.topic.history)}/versions", json={"schema": FIRST})
        if response.status_code != 200:
            assert response.json()["error_code"] == 42205 and "max.stored.bytes.per.user" in response.text
            return count
    raise AssertionError("the share has no end")


@pytest.mark.hole("34-full-registry")
def test_one_user_can_fill_only_a_share_of_the_registry() -> None:
    with RegistryApi(access=MALLORY, bytes_max=40_000) as mallory:
        assert fill(mallory) == 6
        assert mallory.refusal("PUT /config/mine-value", compatibility="NONE") == 42205
    with RegistryApi(mallory.topic, User("ann", "orders"), bytes_max=40_000) as ann:
        ann.register("orders-value", SECOND)
    with RegistryApi(mallory.topic, User("admin", is_operator=True), bytes_max=40_000) as admin:
        for number in range(10):
            admin.register(f"s{number}", FIRST)


def test_a_share_outlasts_soft_deletes_and_compaction_and_a_permanent_delete_frees_it() -> None:
    with RegistryApi(access=MALLORY, user_bytes_max=5_000) as mallory:
        assert fill(mallory) == 3
    with RegistryApi(mallory.topic, User("accomplice", "mine")) as accomplice:
        accomplice("DELETE /subjects/mine-R0/versions/1")
        accomplice.settle()
    with RegistryApi(mallory.topic, MALLORY, user_bytes_max=5_000) as mallory:
        assert fill(mallory) == 0
        mallory("DELETE /subjects/mine-R0?permanent=true")
        assert fill(mallory) == 1


def test_the_ids_that_a_user_deletes_count_for_the_share() -> None:
    with RegistryApi(access=MALLORY, user_bytes_max=3_200) as mallory:
        for _ in range(3):
            mallory.register("mine-value", FIRST)
            mallory("DELETE /subjects/mine-value")
            mallory("DELETE /subjects/mine-value?permanent=true")
        assert fill(mallory) == 0
