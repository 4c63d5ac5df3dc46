"""Tools such as Terraform and Strimzi remove each own setting of a topic that their declaration lacks."""

from typing import Any

import pytest
from harness.access_permissions import entry
from harness.kafka_handlers import Handlers
from harness.metadata_cluster import cluster_of
from kio.schema.errors import ErrorCode
from klamm.broker.settings.described_config import ConfigSource
from klamm.cluster.security.acls import Operation, ResourceType
from klamm.cluster.topic_config import TOPIC_CONFIG_KEYS, TOPIC_MARKS
from klamm.node.security.authorization import Authorization
from klamm.proto.copies import COPY_OF, TOPIC_IDS
from klamm.proto.delays import BINDING, PAUSED, REQUIRED_SETTINGS
from klamm.proto.queues import KEEPS_JOBS
from klamm.proto.restores import RESTORES

TOPIC, BROKER = 2, 4
DELETE = 1
NAME = "orders.delayed"  # only such a name may have a binding
DECLARED = REQUIRED_SETTINGS
VALUES = {
    KEEPS_JOBS: "true",
    COPY_OF: "cluster/topic",
    TOPIC_IDS: "new,old",
    RESTORES: "1800000000000:5",
    PAUSED: "true",
    BINDING: "123e4567-e89b-42d3-a456-426614174000",
}


def create(handlers: Handlers, settings: dict[str, str], name: str = NAME) -> Any:
    configs = [{"name": key, "value": value} for key, value in settings.items()]
    topic = {"name": name, "num_partitions": 1, "replication_factor": 1, "configs": configs}
    (created,) = handlers.ask("create_topics", topics=[topic]).topics
    assert created.error_code is ErrorCode.none, created
    return created


def describe(handlers: Handlers, kind: int = TOPIC, name: str = NAME) -> dict[str, Any]:
    resource = {"resource_type": kind, "resource_name": name, "configuration_keys": None}
    (result,) = handlers.ask("describe_configs", resources=[resource], include_synonyms=True).results
    return {config.name: config for config in result.configs}


def own_settings(configs: Any) -> dict[str, str]:
    return {config.name: config.value for config in configs if config.config_source == ConfigSource.TOPIC}


def change(handlers: Handlers, api: str, configs: list[dict[str, Any]]) -> None:
    resource = {"resource_type": TOPIC, "resource_name": NAME, "configs": configs}
    (response,) = handlers.ask(api, resources=[resource]).responses
    assert response.error_code is ErrorCode.none, response


def delete_undeclared(handlers: Handlers) -> None:
    """As Strimzi and Jikkou do."""
    undeclared = own_settings(describe(handlers).values()).keys() - DECLARED.keys()
    deletions = [{"name": name, "config_operation": DELETE, "value": None} for name in undeclared]
    change(handlers, "incremental_alter_configs", deletions)


def replace_all(handlers: Handlers) -> None:
    """As Terraform and Ansible do."""
    change(handlers, "alter_configs", [{"name": name, "value": value} for name, value in DECLARED.items()])


@pytest.mark.parametrize("reconcile", [delete_undeclared, replace_all])
@pytest.mark.parametrize("mark", sorted(TOPIC_MARKS))
def test_a_tool_keeps_a_mark_and_then_finds_no_difference(mark: str, reconcile: Any) -> None:
    handlers = Handlers(cluster_of(1))
    marked = {**DECLARED, mark: VALUES[mark]}
    created = create(handlers, {**marked, "segment.ms": "60000"})
    assert mark not in own_settings(created.configs)

    reconcile(handlers)

    described = describe(handlers)
    assert own_settings(described.values()) == DECLARED
    assert handlers.cluster.image.topic_overrides(NAME) == marked
    assert (described[mark].value, described[mark].read_only) == (VALUES[mark], True)  # a copier reads it
    assert ConfigSource.TOPIC not in [synonym.source for synonym in described[mark].synonyms]


def refusal_of(api: str, settings: dict[str, str], operation: Operation) -> str:
    """Returns the message for a tool that has one permission on the topic, and none on the cluster."""
    cluster = cluster_of(1)
    create(Handlers(cluster), settings, "orders")
    cluster.run(create_acls={"entries": [entry(operation, ResourceType.TOPIC, "orders").to_message()]})
    handlers = Handlers(cluster, authorization=Authorization(True))
    if api == "delete_topics":
        (outcome,) = handlers.ask(api, topics=[{"name": "orders", "topic_id": None}]).responses
    elif api == "create_partitions":
        (outcome,) = handlers.ask(api, topics=[{"name": "orders", "count": 2, "assignments": None}]).results
    else:
        resource = {"resource_type": TOPIC, "resource_name": "orders", "configs": []}
        (outcome,) = handlers.ask(api, resources=[resource]).responses
    assert outcome.error_code is ErrorCode.topic_authorization_failed
    return str(outcome.error_message)


@pytest.mark.parametrize("api", ["alter_configs", "incremental_alter_configs", "create_partitions", "delete_topics"])
def test_only_a_tool_that_may_see_a_copy_learns_why_it_cannot_change_it(api: str) -> None:
    copy = {COPY_OF: VALUES[COPY_OF]}
    assert "Alter on the cluster" in refusal_of(api, copy, Operation.ALL)
    assert refusal_of(api, copy, Operation.CREATE) == refusal_of(api, {}, Operation.CREATE)


def test_every_setting_in_the_name_of_klamm_is_a_mark() -> None:
    assert {name for name in TOPIC_CONFIG_KEYS if name.startswith("klamm.")} <= TOPIC_MARKS


@pytest.mark.parametrize(
    ("given", "described"),
    [("1.0E-4", "1.0E-4"), ("0.00012345", "1.2345E-4"), ("0.001", "0.001"), ("1", "1.0"), ("0", "0.0"), (".5", "0.5")],
)
def test_a_double_is_described_as_java_prints_it(given: str, described: str) -> None:
    ratio = "min.cleanable.dirty.ratio"
    handlers = Handlers(cluster_of(1))
    assert own_settings(create(handlers, {ratio: given}).configs) == {ratio: described}
    config = describe(handlers)[ratio]
    assert config.value == config.synonyms[0].value == described
    assert handlers.cluster.image.topic_overrides(NAME) == {ratio: given}


def test_a_large_double_of_a_broker_is_described_as_java_prints_it() -> None:
    rate = describe(Handlers(cluster_of(1)), BROKER, "1")["log.cleaner.io.max.bytes.per.second"]
    assert rate.value == "1.7976931348623157E308"
