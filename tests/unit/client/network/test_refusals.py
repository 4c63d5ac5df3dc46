"""The SDK rewords what the controllers refuse in Kafka's words. The texts here come from their real decisions."""

from collections.abc import Callable
from typing import Any

import pytest
from harness.metadata_cluster import cluster_of
from klamm.client.admin.cluster import _raise_first
from klamm.client.network.metadata_cache import MetadataCache
from klamm.client.network.refusals import reworded
from klamm.proto.broker_pb2 import MetadataResponse, TopicDescription
from klamm.proto.errors import InvalidReplicationFactorError


def _with_fenced_brokers(cluster: Any) -> Any:
    for broker_id in (1, 2, 3):
        cluster.fence(broker_id)
    return cluster.create_topic("b")


@pytest.mark.parametrize(
    ("request_", "facts"),
    [
        (lambda cluster: cluster.create_topic("b", replication_factor=5), ["5", "3"]),
        (_with_fenced_brokers, ["fenced"]),
        (lambda cluster: cluster.create_topic("b", zzzzzz="1"), ["zzzzzz", "configuration.md"]),
        (lambda cluster: cluster.create_topic("b", retention_msec="1"), ["retention.msec", "'retention.ms'"]),
        (lambda cluster: cluster.add_partitions("a", 2), ["2"]),
        (lambda cluster: cluster.add_partitions("a", 1), ["2", "1"]),
        (lambda cluster: cluster.add_partitions("a", 5, {2: [1, 2]}), ["3", "1"]),
        (lambda cluster: cluster.add_partitions("a", 3, {2: [1]}), ["1", "2"]),
        (lambda cluster: cluster.add_partitions("a", 3, {2: [1, 9]}), ["9"]),
        (lambda cluster: cluster.add_partitions("a", 3, {2: [1, 1]}), ["twice"]),
        (lambda cluster: cluster.add_partitions("a", 3, {2: []}), ["no brokers"]),
    ],
)
def test_a_refusal_becomes_short_and_keeps_its_facts(request_: Callable[[Any], Any], facts: list[str]) -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", partitions=2, replication_factor=2)
    original = request_(cluster).error_message
    shown = reworded(original)
    assert shown != original and len(shown) <= 120 and "(s)" not in shown
    assert all(fact in shown for fact in facts)


def test_other_messages_stay_as_they_are() -> None:
    assert reworded("Topic 'a' already exists.") == "Topic 'a' already exists."


def test_admin_clients_and_producers_get_the_same_words() -> None:
    refused = cluster_of(1).create_topic("a", replication_factor=5)
    shown = reworded(refused.error_message)
    with pytest.raises(InvalidReplicationFactorError, match=shown):
        _raise_first([("a", refused)])
    cache = MetadataCache()
    topic = TopicDescription(name="a", error_code=refused.error_code, error_message=refused.error_message)
    cache.update(MetadataResponse(topics=[topic]), asked={"a"})
    assert cache.error_message("a") == shown
