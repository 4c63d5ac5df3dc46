"""Which nodes a broker probes."""

from __future__ import annotations

from harness.metadata_cluster import cluster_of
from klamm.broker.membership.link_targets import link_targets
from klamm.cluster.image import MetadataImage
from klamm.proto.links import Node

VOTERS = {4: "four:9292", 5: "five:9292"}


def three_fenced_brokers() -> MetadataImage:
    cluster = cluster_of()
    for broker_id in (1, 2, 3):
        cluster.register(broker_id, port=9_000 + broker_id)
    return cluster.image


def test_a_broker_probes_all_nodes_and_a_worker_only_its_broker() -> None:
    image = three_fenced_brokers()
    of_broker = link_targets(image, VOTERS, VOTERS.values(), worker_of=None)
    assert list(map(str, of_broker)) == ["broker-1", "broker-2", "broker-3", "controller-4", "controller-5"]
    assert of_broker[Node(True, 4)] == ("four:9292",)
    assert list(link_targets(image, VOTERS, VOTERS.values(), worker_of=2)) == [Node(False, 2)]


def test_a_controller_is_also_tried_at_the_addresses_that_the_broker_was_given() -> None:
    targets = link_targets(MetadataImage.empty(), {1: "localhost:9292"}, ["proxy:1", "localhost:9292"], worker_of=None)
    assert targets == {Node(True, 1): ("localhost:9292", "proxy:1")}
