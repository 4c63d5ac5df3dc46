"""The configuration file of a combined node."""

from pathlib import Path

import pytest
from klamm.deploy.node.config import CombinedConfig
from klamm.node.settings.node_config import Address
from klamm.proto.errors import KafkaConfigurationError

FILE = (
    "process.roles=broker,controller\nnode.id=1\nlog.dirs=/tmp/data\nmetadata.log.dir=/tmp/metadata\n"
    "controller.quorum.voters=1@127.0.0.1:9292,2@127.0.0.1:9293,3@127.0.0.1:9294\n"
    "listeners=GRPC://127.0.0.1:9192,CONTROLLER://0.0.0.0:9292,KAFKA://127.0.0.1:9092\n"
)


def test_each_role_gets_its_own_and_both_get_what_is_common() -> None:
    config = CombinedConfig.parse(FILE + "broker.session.timeout.ms=900\nbroker.heartbeat.interval.ms=70\n")
    assert (config.controller.node_id, config.broker.node_id) == (1, 1)
    assert config.controller.listen == Address("0.0.0.0", 9292)
    assert config.broker.listen == Address("127.0.0.1", 9192)
    assert config.broker.kafka is not None and config.broker.kafka.listeners[0].listen == Address("127.0.0.1", 9092)
    assert config.controller.session_timeout_ms == 900
    assert config.broker.heartbeat_interval_ms == 70
    assert (config.controller.metadata_log_dir, *config.broker.log_dirs) == (Path("/tmp/metadata"), Path("/tmp/data"))


def test_a_broker_finds_its_controllers_among_the_voters() -> None:
    assert [address.port for address in CombinedConfig.parse(FILE).broker.controllers] == [9292, 9293, 9294]
    elsewhere = CombinedConfig.parse(FILE + "controller.quorum.bootstrap.servers=localhost:1\n")
    assert elsewhere.broker.controllers == (Address("localhost", 1),)


def test_listeners_may_name_one_role_alone() -> None:
    config = CombinedConfig.parse(FILE.replace("CONTROLLER://0.0.0.0:9292,", ""))
    assert config.controller.listen == Address("127.0.0.1", 9292)


def test_a_broker_that_only_its_own_machine_would_reach_is_refused() -> None:
    """`listeners` names only the controller's address. The broker's would be the defaults, which are on loopback."""
    text = FILE.replace("127.0.0.1:929", "10.0.0.1:929")
    text = text.replace(
        "GRPC://127.0.0.1:9192,CONTROLLER://0.0.0.0:9292,KAFKA://127.0.0.1:9092", "CONTROLLER://10.0.0.1:9292"
    )
    with pytest.raises(KafkaConfigurationError, match=r"GRPC would be advertised as 127\.0\.0\.1:9192"):
        CombinedConfig.parse(text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            FILE + "config.strict.enable=true\nsuper.user=User:a\n",
            "unknown key 'super.user' protects nothing; did you mean 'super.users'",
        ),
        (
            FILE.replace("broker,controller", "broker"),
            "process.roles=broker: start a node with these roles with `klamm node start`",
        ),
        (FILE.replace("broker,controller", "brokr"), "process.roles=brokr: must be broker, controller, or both"),
        (
            FILE.replace("=/tmp/metadata", "=/tmp/x/../data/"),
            "must not be the directory in log.dirs; it can be a subdirectory of it, such as /tmp/x/../data/metadata",
        ),
        (FILE.replace("node.id=1", "node.id=7"), "node.id=7: must be one of controller.quorum.voters"),
        (FILE.replace("GRPC://", "HTTP://"), "unknown listener HTTP"),
        (FILE.replace("GRPC://", "KAFKA://"), "is listed twice"),
    ],
)
def test_the_error_of_an_invalid_file_names_the_mistake(text: str, message: str) -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        CombinedConfig.parse(text)
    assert message in str(refused.value)


def test_a_file_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(KafkaConfigurationError, match="cannot read"):
        CombinedConfig.load(tmp_path / "nowhere")


@pytest.mark.parametrize(("voters", "factor"), [(1, None), (2, 2), (3, 3), (5, 3)])
def test_the_replication_factors_default_to_the_number_of_voters(voters: int, factor: int | None) -> None:
    quorum = ",".join(f"{number}@127.0.0.1:{9291 + number}" for number in range(1, voters + 1))
    config = CombinedConfig.parse(FILE.replace("1@127.0.0.1:9292,2@127.0.0.1:9293,3@127.0.0.1:9294", quorum))
    assert config.broker.groups.offsets_topic_replication_factor == factor
    assert config.broker.transactions.topic_replication_factor == factor
    for role in (config.broker, config.controller):
        assert role.cluster_wide.get("default.replication.factor") == (factor and str(factor))


def test_a_replication_factor_in_the_file_takes_precedence_over_the_voters() -> None:
    config = CombinedConfig.parse(FILE + "default.replication.factor=1\n")
    assert config.controller.cluster_wide["default.replication.factor"] == "1"
    assert config.broker.groups.offsets_topic_replication_factor == 3
