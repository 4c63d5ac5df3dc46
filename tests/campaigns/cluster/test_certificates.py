"""The nodes of a secure cluster accept their certificates, also while their authority is exchanged."""

from collections.abc import Callable
from pathlib import Path

from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import ControllerConfig
from klamm.deploy.machine.layout import BROKER, NodeSpec
from klamm.node.settings.node_config import parse_properties

from campaigns.cluster.certificates import Certificates, HostedNode, SecureLayout, key_path, trust_path


def layout(folder: Path) -> SecureLayout:
    nodes = (
        HostedNode("controller", 1, "127.0.0.1", 9292, folder / "controller-1"),
        HostedNode("broker", 1, "127.0.0.1", 9192, folder / "broker-1", 9092, nodes_port=9392),
        HostedNode("broker", 2, "127.0.0.2", 9192, folder / "broker-2", 9092, nodes_port=9392),
    )
    return SecureLayout(folder, nodes, {}, {}, "quorum", is_secure=True)


def check_all(cluster: SecureLayout) -> None:
    """Each node reads its settings, and refuses certificates that are not its own, or that others would refuse."""
    for node in cluster.nodes:
        text = cluster.config_text(node)
        if node.role == BROKER:
            assert BrokerConfig.from_properties(dict(parse_properties(text))).network.cluster == "chaos"
        else:
            assert ControllerConfig.parse(text).network.cluster == "chaos"


def test_nodes_start_with_them_after_each_step_of_an_exchange(tmp_path: Path) -> None:
    cluster = layout(tmp_path)
    certificates = Certificates(cluster)
    certificates.create_files()
    check_all(cluster)

    def write(path_of: Callable[[SecureLayout, NodeSpec], Path], content: Callable[[NodeSpec], bytes]) -> None:
        for node in cluster.nodes:
            path_of(cluster, node).write_bytes(content(node))
            check_all(cluster)

    both = certificates.prepare_authority()
    write(trust_path, lambda _: both)
    new = certificates.use_prepared_authority()
    write(key_path, certificates.of_node)
    write(trust_path, lambda _: new)
