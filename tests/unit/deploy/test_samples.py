"""The nodes accept the sample configuration files, with certificates as `klamm certs` makes them."""

from collections.abc import Callable
from pathlib import Path

import pytest
from harness.klamm_command import run_klamm
from harness.repository import ROOT
from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import QUORUM_ID, ControllerConfig
from klamm.deploy.node.config import CombinedConfig

SAMPLES = ROOT / "deploy" / "samples"
type Sample = Callable[[str], Path]


@pytest.fixture(scope="module")
def sample(tmp_path_factory: pytest.TempPathFactory) -> Sample:
    """A sample by its name, with the certificates in a folder of the test."""
    folder = tmp_path_factory.mktemp("samples")
    for arguments in (("ca", "orders"), ("node", "1", "10.0.0.1"), ("node", "4", "10.0.0.4")):
        assert run_klamm("certs", *arguments, folder=folder).returncode == 0

    def write(name: str) -> Path:
        path = folder / f"{name}.properties"
        text = (SAMPLES / path.name).read_text()
        assert "/etc/klamm/" in text
        text = text.replace("/node.pem", "/node-4.pem" if name == "broker" else "/node-1.pem")
        path.write_text(text.replace("/etc/klamm/", f"{folder}/certs/"))
        return path

    return write


def test_the_nodes_accept_the_samples(sample: Sample) -> None:
    combined = CombinedConfig.load(sample("node"))
    for config in (
        ControllerConfig.load(sample("controller")),
        BrokerConfig.load(sample("broker")),
        combined.controller,
        combined.broker,
    ):
        assert config.monitoring.listen == (f"10.0.0.{config.node_id}", 9404)
        assert config.network.cluster == "orders"
        assert not config.remarks


def test_topics_made_while_the_first_brokers_start_have_three_replicas(sample: Sample) -> None:
    combined = CombinedConfig.load(sample("node"))
    for broker in (BrokerConfig.load(sample("broker")), combined.broker):
        assert broker.groups.offsets_topic_replication_factor == 3
        assert broker.transactions.topic_replication_factor == 3
    for controller in (ControllerConfig.load(sample("controller")), combined.controller):
        assert controller.cluster_wide["default.replication.factor"] == "3"


def test_no_topic_is_created_on_first_use(sample: Sample) -> None:
    for broker in (BrokerConfig.load(sample("broker")), CombinedConfig.load(sample("node")).broker):
        assert not broker.auto_create_topics


def test_clusters_made_from_the_samples_get_a_name_of_their_own(sample: Sample) -> None:
    """With a wrong address, two quorums of the same name would accept each other's messages."""
    default = QUORUM_ID.default
    assert ControllerConfig.load(sample("controller")).quorum_id != default
    assert CombinedConfig.load(sample("node")).controller.quorum_id != default
