"""The commands in journals of metadata.version 35 and 36 are decided exactly as when these were recorded."""

from dataclasses import replace
from pathlib import Path

import pytest
from harness.old_journals import digest_of, read
from klamm.cluster import dynamic_keys, topic_config
from klamm.cluster.config_key import long
from klamm.cluster.deleting_settings import DELETING_SETTINGS
from klamm.cluster.group_settings import GROUP_CONFIG_KEYS
from klamm.cluster.topic_config import CLUSTER_CONFIG_KEYS, TOPIC_CONFIG_KEYS
from klamm.controller.decisions.state import ControllerState, apply
from klamm.node.settings.cluster_wide import OF_A_BROKER, OF_A_CONTROLLER
from klamm.proto.command_pb2 import Command

pytestmark = pytest.mark.job("slow")

SIMULATIONS = Path(__file__).with_name("old_journals.bin")
"""What the controllers of simulated clusters committed. It cannot be recorded again."""
REQUESTS = Path(__file__).with_name("old_requests.bin")

ADVICE = """
A journal of an earlier version is decided in another way now. Controllers of two versions would diverge, and so would
one that replays its journal after an upgrade. cluster/features.py says how a change asks for the level."""


def check_journals(path: Path) -> None:
    for number, journal in enumerate(read(path)):
        state = ControllerState.empty()
        for place, (command, digest) in enumerate(journal):
            applied = apply(state, command)
            assert digest_of(applied) == digest, f"journal {number}, {place}: {Command.FromString(command)}{ADVICE}"
            state = applied.state


@pytest.mark.job("cluster")
@pytest.mark.parametrize("path", [SIMULATIONS, REQUESTS], ids=lambda path: path.stem)
def test_old_commands_are_decided_as_they_were(path: Path) -> None:
    check_journals(path)


def test_new_settings_defaults_and_limits_change_no_old_decision(monkeypatch: pytest.MonkeyPatch) -> None:
    retention = replace(TOPIC_CONFIG_KEYS["retention.ms"], default="1", parse=long(minimum=-3).parse)
    monkeypatch.setitem(topic_config._KEYS_BY_FIELD, "retention_ms", retention)
    lag = replace(TOPIC_CONFIG_KEYS["max.compaction.lag.ms"], default="1000")
    monkeypatch.setitem(topic_config._KEYS_BY_FIELD, "max_compaction_lag_ms", lag)
    for keys, names in (
        (TOPIC_CONFIG_KEYS, ("retention.ms", "zzz")),
        (GROUP_CONFIG_KEYS, ("stall.warning.ms", "zzz")),
        (CLUSTER_CONFIG_KEYS, ("log.retention.ms", "group.share.isolation.level")),
    ):
        for name in names:
            monkeypatch.setitem(keys, name, replace(retention, name=name))
    monkeypatch.setattr(dynamic_keys, "_OF_ANY_SCOPE", dynamic_keys._OF_ANY_SCOPE | {"group.share.auto.offset.reset"})
    for name in ("offsets.retention.minutes", "log.cleaner.max.compaction.lag.ms"):
        monkeypatch.setitem(DELETING_SETTINGS, name, DELETING_SETTINGS["log.retention.ms"])
    for definition in (OF_A_BROKER, OF_A_CONTROLLER):
        name = "offsets.topic.replication.factor"
        monkeypatch.setitem(definition.keys, name, replace(definition.keys["num.partitions"], name=name))
    topic_config._resolve.cache_clear()
    try:
        check_journals(REQUESTS)
    finally:
        topic_config._resolve.cache_clear()


def test_the_journals_hold_nearly_every_kind_of_command() -> None:
    commands = (command for path in (SIMULATIONS, REQUESTS) for journal in read(path) for command, _ in journal)
    kinds = {Command.FromString(command).WhichOneof("command") for command in commands}
    assert kinds == {field.name for field in Command.DESCRIPTOR.oneofs_by_name["command"].fields} - {
        # These were not recorded.
        "alter_client_quotas",
        "replica_conflict",
        "depose_leaders",
        # Changes of the quorum itself, which are never in the metadata log.
        "add_controller",
        "remove_controller",
    }
