"""The status says if the brokers' setting turns syncs off, and where that setting is."""

from dataclasses import replace

import pytest
from klamm.broker.monitoring.sync_check import check_syncs
from klamm.broker.settings.config import BrokerConfig
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_TOPIC
from klamm.proto.problems import INFO, URGENCIES, is_fault
from klamm.proto.problems_pb2 import ProblemKind

SETTING = "log.flush.interval.messages"


def broker(in_file: str | None = None) -> BrokerConfig:
    properties = {"node.id": "1", "log.dirs": "/data", "controller.quorum.bootstrap.servers": "localhost:1"}
    return BrokerConfig.from_properties(properties | ({SETTING: in_file} if in_file else {}))


def messages(config: BrokerConfig, dynamic: dict[str, str]) -> list[str]:
    """`dynamic` has the values by broker id, and that of the cluster under the empty name."""
    configs = {(CONFIG_RESOURCE_BROKER, name): {SETTING: value} for name, value in dynamic.items()}
    configs[CONFIG_RESOURCE_TOPIC, "clicks"] = {"flush.messages": "1000"}
    return [finding.message for finding in check_syncs(config, replace(MetadataImage.empty(), configs=configs))]


@pytest.mark.parametrize(
    ("in_file", "dynamic"),
    [(None, {}), ("1", {}), ("+1", {}), ("2", {"": "1"}), ("2", {"": "2", "1": "1"}), (None, {"2": "2"})],
)
def test_a_broker_that_syncs_reports_nothing(in_file: str | None, dynamic: dict[str, str]) -> None:
    assert messages(broker(in_file), dynamic) == []


@pytest.mark.parametrize(
    ("in_file", "dynamic", "remedy"),
    [
        ("2", {}, "from the broker's file"),
        ("1", {"": "2"}, f"`klamm configs alter --delete-config {SETTING}`"),
        ("3", {"": "1", "1": "2"}, f"`klamm configs alter --broker 1 --delete-config {SETTING}`"),
    ],
)
def test_the_notice_names_the_value_in_force(in_file: str, dynamic: dict[str, str], remedy: str) -> None:
    [message] = messages(broker(in_file), dynamic)
    assert message.startswith(f"{SETTING}=2 ") and remedy in message


def test_a_worker_reports_only_its_own_value() -> None:
    worker = replace(broker("2"), node_id=1001, worker_of=1)
    assert messages(worker, {"": "2", "1": "2"}) == []
    assert "--broker 1001" in messages(worker, {"1001": "2"})[0]


def test_a_test_cluster_reports_only_dynamic_values() -> None:
    config = replace(broker("2"), is_testing=True)
    assert messages(config, {}) == []
    assert len(messages(config, {"": "2"})) == 1


def test_the_notice_needs_nobody() -> None:
    assert URGENCIES[ProblemKind.SYNCS_OFF].severity is INFO and not is_fault(ProblemKind.SYNCS_OFF)
