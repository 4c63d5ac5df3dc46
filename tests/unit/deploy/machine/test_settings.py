"""Each setting of a local cluster gets to those who need it."""

from typing import Any

import pytest
from klamm.broker.settings.config import BROKER_DEFINITION
from klamm.cluster.topic_config import CLUSTER_ONLY_KEYS, THROTTLE_KEYS, TOPIC_CONFIG_KEYS
from klamm.controller.config import CONTROLLER_DEFINITION
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine import settings
from klamm.deploy.machine.settings import as_texts, sort_settings


def test_the_tables_agree_with_the_nodes() -> None:
    of_brokers, of_controllers = set(BROKER_DEFINITION.keys), set(CONTROLLER_DEFINITION.keys)
    assert of_controllers - of_brokers - CLUSTER_ONLY_KEYS == settings.OF_CONTROLLERS - CLUSTER_ONLY_KEYS
    assert (of_controllers & of_brokers) - CLUSTER_ONLY_KEYS == settings.OF_BOTH | settings.OF_EACH_NODE
    rates = (THROTTLE_KEYS - TOPIC_CONFIG_KEYS.keys()) | {"replica.alter.log.dirs.io.max.bytes.per.second"}
    assert (CLUSTER_ONLY_KEYS - settings.OF_CONTROLLERS) | rates == settings.OF_CLUSTER


@pytest.mark.parametrize(
    ("name", "node_name"),
    [
        ("segment.ms", "log.roll.ms"),
        ("remote.storage.enable", "remote.storage.enable"),
        ("preallocate", "log.preallocate"),
        ("compression.type", "compression.type"),
    ],
)
def test_a_topic_setting_gets_the_name_of_its_default_if_it_has_one(name: str, node_name: str) -> None:
    assert sort_settings({name: "value"}).brokers == {node_name: "value"}


@pytest.mark.parametrize("argument", ["settings", "broker_config"])
def test_a_setting_goes_where_it_is_needed_wherever_it_was_given(argument: str) -> None:
    given = {"num.partitions": 3, "min.insync.replicas": 2, "retention.ms": 1e3, "auto.create.topics.enable": False}
    assert sort_settings(**{"settings": None, argument: given}) == (
        {"log.retention.ms": "1000", "auto.create.topics.enable": "false"},
        {"num.partitions": "3"},
        {"min.insync.replicas": "2"},
    )


def test_one_that_both_roles_have_can_differ_between_them() -> None:
    found = sort_settings({"super.users": "User:a"}, {"super.users": "User:b", "http.listener": "none"})
    assert found == ({"super.users": "User:b", "http.listener": "none"}, {"super.users": "User:a"}, {})


def test_a_list_is_written_with_commas() -> None:
    assert as_texts({"cleanup.policy": ["compact", "delete"]}) == {"cleanup.policy": "compact,delete"}


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"node.id": 1}, "differs from node to node"),
        ({"retention.ms": None}, "leave it out"),
        ("a=b", "must be a dict"),
    ],
)
def test_what_cannot_be_set_is_refused(given: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        LocalCluster(settings=given)


def test_a_cluster_shows_its_address() -> None:
    cluster = LocalCluster(1, 1)
    try:
        assert f"Kafka at {cluster.kafka_bootstrap_servers}" in repr(cluster)
    finally:
        cluster.close()
