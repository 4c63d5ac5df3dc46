"""A controller's configuration file: accepted values, defaults, and errors for a wrong file."""

from pathlib import Path

import pytest
from klamm.controller.config import ControllerConfig
from klamm.node.settings.node_config import Address
from klamm.proto.errors import KafkaConfigurationError

VOTERS = "controller.quorum.voters=0@127.0.0.1:9292,1@127.0.0.1:9293,2@127.0.0.1:9294\n"
FILE = "node.id=1\nmetadata.log.dir=/tmp/x\n" + VOTERS


def test_defaults() -> None:
    config = ControllerConfig.parse(FILE)
    assert config.node_id == 1
    assert config.listen == Address("127.0.0.1", 9293)
    assert (config.session_timeout_ms, config.crash_grace_ms) == (2_000, 250)
    assert config.metadata_tail_records_max == 20_000
    assert config.cluster_wide == {}
    assert config.metadata_log_dir == Path("/tmp/x")


def test_a_leader_waits_longer_for_its_followers_if_they_wait_longer_for_it() -> None:
    def fallback_ms(lines: str) -> int:
        return ControllerConfig.parse(FILE + lines).raft.leader_fallback_timeout_ms

    longer = "controller.quorum.election.timeout.min.ms=13000\ncontroller.quorum.election.timeout.max.ms=20000\n"
    assert fallback_ms("") == 1_100
    assert fallback_ms(longer) == 11_000
    assert fallback_ms(longer + "controller.quorum.leader.fallback.timeout.ms=900\n") == 900


def test_what_the_file_says_holds() -> None:
    config = ControllerConfig.parse(
        FILE
        + "listeners=CONTROLLER://0.0.0.0:1000\nbroker.session.timeout.ms=500\nnum.partitions=3\n"
        + "controller.quorum.heartbeat.interval.ms=10\ncontroller.quorum.id=blue\n"
        + "metadata.tail.records.max=500\n"
    )
    assert config.listen == Address("0.0.0.0", 1000)
    assert config.session_timeout_ms == 500
    assert config.cluster_wide == {"num.partitions": "3"}
    assert config.raft.heartbeat_interval_ms == 10
    assert config.quorum_id == "blue"
    assert config.metadata_tail_records_max == 500


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("node.id=7\nmetadata.log.dir=/tmp/x\n" + VOTERS, "node.id=7: must be one of controller.quorum.voters"),
        ("node.id=1\n" + VOTERS, "metadata.log.dir is required"),
        (
            FILE + "process.roles=broker\n",
            "process.roles=broker: start a node with these roles with `klamm node start`",
        ),
        (FILE + "listeners=GRPC://127.0.0.1:1\n", "unknown listener GRPC"),
        (FILE + "controller.quorum.id=a b\n", "controller.quorum.id=a b: must have"),
        (
            FILE + "controller.quorum.heartbeat.interval.ms=9999\n",
            "the shortest election timeout must be more than three times",
        ),
        (FILE.replace("9294", "0"), "the port cannot be 0"),
    ],
)
def test_the_error_for_a_wrong_file_names_the_mistake(text: str, message: str) -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        ControllerConfig.parse(text)
    assert message in str(refused.value)


def test_an_even_number_of_voters_gets_a_remark() -> None:
    (remark,) = ControllerConfig.parse(FILE.replace(",2@127.0.0.1:9294", "")).remarks
    assert "an odd number" in remark


def test_process_roles_may_stand_in_the_file() -> None:
    assert ControllerConfig.parse("process.roles=controller\n" + FILE) == ControllerConfig.parse(FILE)


def test_the_only_voter_may_leave_its_port_to_the_kernel() -> None:
    config = ControllerConfig.parse("node.id=0\nmetadata.log.dir=/tmp/x\ncontroller.quorum.voters=0@127.0.0.1:0\n")
    assert config.listen == Address("127.0.0.1", 0)


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(KafkaConfigurationError, match="cannot read"):
        ControllerConfig.load(tmp_path / "absent.properties")
    (tmp_path / "binary").write_bytes(b"\xff\xfe\x00")
    with pytest.raises(KafkaConfigurationError, match="cannot read"):
        ControllerConfig.load(tmp_path / "binary")


def test_a_controller_that_joins_needs_no_list_of_voters() -> None:
    file = "node.id=4\nmetadata.log.dir=/tmp/x\ncontroller.quorum.bootstrap.servers=c1:9093,c2:9093\n"
    config = ControllerConfig.parse(file + "listeners=CONTROLLER://c4:9093\n")
    assert (config.voters, config.listen) == ({}, Address("c4", 9093))
    assert config.bootstrap == (Address("c1", 9093), Address("c2", 9093))
    for listeners in ("", "listeners=CONTROLLER://0.0.0.0:9093\n"):
        with pytest.raises(KafkaConfigurationError, match="where others reach this one"):
            ControllerConfig.parse(file + listeners)
    with pytest.raises(KafkaConfigurationError, match=r"controller\.quorum\.voters is required"):
        ControllerConfig.parse("node.id=4\nmetadata.log.dir=/tmp/x\n")
