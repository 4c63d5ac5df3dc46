"""Which nodes a broker probes."""

import pytest
from harness.metadata_cluster import cluster_of
from klamm.broker.detection.link_targets import link_targets
from klamm.cluster.image import MetadataImage
from klamm.node.links.link import Target
from klamm.proto.links import Node

VOTERS = {4: "four:9292", 5: "five:9292"}
CONTROLLERS = ["controller-4", "controller-5"]


@pytest.mark.parametrize(
    ("worker_of", "is_local", "regular", "on_demand"),
    [
        pytest.param(None, False, ["broker-1", "broker-2", "broker-3", *CONTROLLERS], [], id="a broker"),
        pytest.param(2, False, ["broker-2"], ["broker-1", *CONTROLLERS], id="a worker"),
        pytest.param(None, True, [], ["broker-1", "broker-2", *CONTROLLERS], id="a local cluster"),
    ],
)
def test_whom_a_broker_probes(worker_of: int | None, is_local: bool, regular: list[str], on_demand: list[str]) -> None:
    cluster = cluster_of()
    for broker_id in (1, 2, 3):
        cluster.register(broker_id, port=9_000 + broker_id)
    cluster.unfence(1)
    cluster.unfence(2)
    targets = link_targets(cluster.image, VOTERS, VOTERS.values(), worker_of=worker_of, is_local=is_local)
    assert [str(node) for node, target in targets.items() if target.is_regular] == regular
    assert [str(node) for node, target in targets.items() if not target.is_regular] == on_demand
    assert targets[Node(True, 4)].addresses == ("four:9292",)


def test_a_controller_is_also_tried_at_the_addresses_that_the_broker_was_given() -> None:
    given = ["proxy:1", "localhost:9292"]
    targets = link_targets(MetadataImage.empty(), {1: "localhost:9292"}, given, worker_of=None, is_local=False)
    assert targets == {Node(True, 1): Target(("localhost:9292", "proxy:1"))}
