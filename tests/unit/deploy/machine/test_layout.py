"""The layout of a local cluster: names, ids, ports and the configuration file of each node."""

from dataclasses import replace
from pathlib import Path

import pytest
from klamm.controller.config import ControllerConfig
from klamm.deploy.machine.layout import ClusterLayout, directory_of, lay_out, local_network
from klamm.deploy.node.config import CombinedConfig
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.node.settings.node_config import parse_properties


def _layout(**options: object) -> ClusterLayout:
    return lay_out(
        Path("/data"),
        host="127.0.0.1",
        controller_ports=[9292, 9293, 9294],
        broker_ports=[9192, 9193],
        kafka_ports=[9092, 9093],
        http_ports=range(9404, 9409),
        quorum_id="q",
        broker_config={"replica.lag.time.max.ms": "1500"},
        controller_config={"broker.session.timeout.ms": "4000"},
        racks=("a", "b"),
    )


def test_names_ids_and_addresses() -> None:
    layout = _layout()
    assert [node.name for node in layout.nodes] == [
        "controller-1",
        "controller-2",
        "controller-3",
        "broker-1",
        "broker-2",
    ]
    assert layout.bootstrap_servers == "127.0.0.1:9192,127.0.0.1:9193"
    assert layout.kafka_bootstrap_servers == "127.0.0.1:9092,127.0.0.1:9093"
    assert layout.controller_addresses == ("127.0.0.1:9292", "127.0.0.1:9293", "127.0.0.1:9294")


@pytest.mark.parametrize(
    ("name", "wanted"), [(2, "broker-2"), ("2", "broker-2"), ("broker-1", "broker-1"), ("controller-3", "controller-3")]
)
def test_node_by_number_or_name(name: int | str, wanted: str) -> None:
    assert _layout().node(name).name == wanted


@pytest.mark.parametrize("name", [0, 3, "controller-4", "x"])
def test_unknown_node_says_which_there_are(name: int | str) -> None:
    with pytest.raises(KeyError, match="controller-1, controller-2"):
        _layout().node(name)


def test_broker_config() -> None:
    layout = _layout()
    assert layout.config_text(layout.node(2)) == (
        "node.id=2\n"
        "http.listener=127.0.0.1:9405\n"
        "controller.quorum.bootstrap.servers=127.0.0.1:9292,127.0.0.1:9293,127.0.0.1:9294\n"
        "listeners=GRPC://127.0.0.1:9193,KAFKA://127.0.0.1:9093\n"
        "log.dirs=/data/broker-2/data\n"
        "broker.rack=b\n"
        "offsets.topic.replication.factor=2\n"
        "transaction.state.log.replication.factor=2\n"
        "offsets.topic.num.partitions=5\n"
        "replica.lag.time.max.ms=1500\n"
        "default.replication.factor=2\n"
        "config.strict.enable=true\n"
    )


def test_controller_config() -> None:
    layout = _layout()
    assert layout.config_text(layout.node("controller-1")) == (
        "node.id=1\n"
        "http.listener=127.0.0.1:9406\n"
        "controller.quorum.id=q\n"
        "controller.quorum.voters=1@127.0.0.1:9292,2@127.0.0.1:9293,3@127.0.0.1:9294\n"
        "listeners=CONTROLLER://127.0.0.1:9292\n"
        "metadata.log.dir=/data/controller-1/data\n"
        "broker.session.timeout.ms=4000\n"
        "default.replication.factor=2\n"
        "config.strict.enable=true\n"
    )


def test_ipv6_addresses_are_bracketed() -> None:
    layout = lay_out(
        Path("/data"), host="::1", controller_ports=[9292], broker_ports=[9192], kafka_ports=[9092], quorum_id="q"
    )
    assert layout.bootstrap_servers == "[::1]:9192"
    assert layout.kafka_bootstrap_servers == "[::1]:9092"


def test_without_kafka_ports_there_is_no_kafka_listener() -> None:
    layout = lay_out(Path("/data"), host="127.0.0.1", controller_ports=[9292], broker_ports=[9192], quorum_id="q")
    assert layout.kafka_bootstrap_servers == ""
    assert layout.node(1).kafka_address is None
    assert "listeners=GRPC://127.0.0.1:9192\n" in layout.config_text(layout.node(1))


def test_what_is_asked_for_comes_before_what_suits_one_machine() -> None:
    layout = lay_out(
        Path("/data"),
        host="127.0.0.1",
        controller_ports=[9292],
        broker_ports=[9192],
        quorum_id="q",
        broker_config={"offsets.topic.num.partitions": "50"},
    )
    assert "offsets.topic.num.partitions=50\n" in layout.config_text(layout.node(1))


def test_in_combined_mode_those_of_one_number_share_a_process() -> None:
    layout = lay_out(
        Path("/data"),
        host="127.0.0.1",
        controller_ports=[9292, 9293, 9294],
        broker_ports=[9192, 9193],
        kafka_ports=[9092, 9093],
        http_ports=[9404, 9405, 9406],
        quorum_id="q",
        combined=True,
    )
    assert [node.http_port for node in layout.nodes] == [9404, 9405, 9406, 9404, 9405]
    assert layout.metrics_urls == tuple(f"http://127.0.0.1:{port}/metrics" for port in layout.http_ports)
    assert [node.process for node in layout.nodes] == ["node-1", "node-2", "controller-3", "node-1", "node-2"]
    assert [node.name for node in layout.in_process_of(layout.node(2))] == ["controller-2", "broker-2"]
    assert {node.data_folder.relative_to("/data").as_posix() for node in layout.nodes} == {
        "node-1/data",
        "node-1/metadata",
        "node-2/data",
        "node-2/metadata",
        "controller-3/data",
    }
    text = layout.config_text(layout.node("controller-2"))
    assert text == layout.config_text(layout.node("broker-2"))
    config = CombinedConfig.parse(text)
    assert (config.controller.quorum_id, config.controller.listen.port, config.broker.listen.port) == ("q", 9293, 9193)
    assert config.broker.kafka is not None and config.broker.kafka.listeners[0].listen.port == 9093
    ControllerConfig.parse(layout.config_text(layout.node("controller-3")))


@pytest.mark.parametrize("length", range(60, 110, 3))
def test_the_socket_directory_of_every_process_fits_the_path_limit(length: int) -> None:
    folder = Path("/" + "x" * length)
    shared = local_network(folder).socket_dir
    assert shared is not None
    assert directory_of(shared, "controller-12") == shared / "controller-12"


@pytest.mark.parametrize(
    ("secure", "is_stored", "given", "written"),
    [
        (False, False, "", None),
        (False, False, "none", "none"),
        (False, True, "", "none"),  # an earlier `klamm up` may have stored the empty value
        (True, False, "", STANDARD_AUTHORIZER),
        (False, False, STANDARD_AUTHORIZER, STANDARD_AUTHORIZER),
    ],
)
def test_an_empty_authorizer_counts_as_missing_and_acls_bring_a_token(tmp_path, secure, is_stored, given, written):
    settings = {"authorizer.class.name": given}
    layout = lay_out(
        tmp_path,
        host="127.0.0.1",
        controller_ports=[1],
        broker_ports=[2],
        quorum_id="q",
        broker_config=settings,
        controller_config=settings,
        secure=secure,
    )
    layout = replace(layout, has_stored_settings=is_stored)
    for node in layout.nodes:
        file = parse_properties(layout.config_text(node))
        assert file.get("authorizer.class.name") == written
        assert ("metrics.token.file" in file) == (written == STANDARD_AUTHORIZER)
    if written != STANDARD_AUTHORIZER:
        assert layout.metrics_headers == {}
