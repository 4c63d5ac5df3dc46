"""What a shorter retention would delete, and the question that commands ask about it."""

from unittest.mock import MagicMock

import pytest
from harness.fake_admin import connect_commands_to, partition_info, topic_info
from klamm.cli.app import app
from klamm.cli.terminal import output
from klamm.client.structs import EARLIEST, LATEST, ConfigEntry, ConfigResource, OffsetAndTimestamp
from klamm.operations.retention import held_back, retention_losses
from klamm.proto.identifiers import TopicPartition
from typer.testing import CliRunner

DAY_MS = 86_400_000
NOW_MS = 100 * DAY_MS
WEEK = str(7 * DAY_MS)


def entry(name, value, source="DEFAULT", overridden=()):
    return ConfigEntry(name, value, source, False, "", "long", overridden=overridden)


def admin_with(*entries):
    """The topic has the offsets 10 to 49 in 5 MB, and those below 40 are old."""
    defaults = entry("retention.ms", WEEK), entry("retention.bytes", "-1"), entry("cleanup.policy", "delete")
    settings = {setting.name: setting for setting in (*defaults, *entries)}
    admin = MagicMock()
    admin.__enter__.return_value = admin
    admin.describe_topics.return_value = [topic_info(partition_info())]
    admin.describe_configs.side_effect = lambda resources: dict.fromkeys(resources, tuple(settings.values()))
    admin.list_offsets.side_effect = lambda wanted: {
        name: OffsetAndTimestamp({EARLIEST: 10, LATEST: 50}.get(at, 40), 0, 0) for name, at in wanted.items()
    }
    admin.describe_log_dirs.return_value = {1: [MagicMock(log_sizes={TopicPartition("orders", 0): 5_000_000})]}
    return admin


@pytest.mark.parametrize(
    ("entries", "changes", "said"),
    [
        ([], {"retention.ms": "30000"}, "older than 30 seconds. These are now up to 30 of its 40 records."),
        ([], {"retention.bytes": "1000000"}, "up to 4.00 MB of its 5.00 MB"),
        ([entry("retention.ms", "-1", "TOPIC", (("CLUSTER", WEEK),))], {"retention.ms": None}, "older than 7 days"),
        ([entry("cleanup.policy", "compact")], {"cleanup.policy": "compact,delete"}, "older than 7 days"),
        ([entry("cleanup.policy", "compact")], {"retention.ms": "1"}, None),
        ([], {"cleanup.policy": "compact"}, "only the last record of each key"),
        ([], {"cleanup.policy": "delete, compact"}, "Any of its 40 records"),
        ([entry("cleanup.policy", "delete", "TOPIC", (("CLUSTER", "compact"),))], {"cleanup.policy": None}, "each key"),
        ([entry("cleanup.policy", "compact,delete")], {"cleanup.policy": "compact"}, None),
        ([], {"retention.ms": "-1"}, None),
        ([], {"retention.ms": WEEK}, None),
        ([], {"retention.ms": None}, None),
        ([], {"segment.ms": "1"}, None),
    ],
)
def test_only_a_shorter_retention_has_losses(entries, changes, said):
    losses = retention_losses(admin_with(*entries), ConfigResource("topic", "orders", changes), NOW_MS)
    assert [said in loss for loss in losses] == ([True] if said else [])


@pytest.mark.parametrize(("source", "count"), [("DEFAULT", 1), ("TOPIC", 0)])
def test_a_default_concerns_the_topics_without_a_retention_of_their_own(source, count):
    admin = admin_with(entry("retention.ms", WEEK, source), entry("log.retention.ms", WEEK))
    assert len(retention_losses(admin, ConfigResource("broker", "", {"log.retention.ms": "1"}), NOW_MS)) == count


def test_a_partition_without_a_leader_is_not_taken_for_an_empty_one():
    admin = admin_with()
    admin.describe_topics.return_value = [topic_info(partition_info(leader=None))]
    (loss,) = retention_losses(admin, ConfigResource("topic", "orders", {"retention.ms": "1"}), NOW_MS)
    assert "not known" in loss


def test_a_value_is_held_back_only_if_a_static_one_precedes_it():
    own = held_back(entry("log.retention.ms", "-1", "STATIC", (("BROKER", "5"), ("DEFAULT", "-1"))))
    assert (own.source, own.value) == ("BROKER", "5")
    assert held_back(entry("log.retention.ms", "5", "STATIC", (("DEFAULT", "-1"),))) is None
    assert held_back(entry("log.retention.ms", "5", "BROKER", (("CLUSTER", "9"),))) is None


@pytest.mark.parametrize("command", ["topics alter orders -c retention.ms=30", "configs alter log.retention.ms=30"])
@pytest.mark.parametrize(
    ("is_terminal", "option", "answer", "is_changed"),
    [(True, "", "n", False), (True, "", "y", True), (True, "--yes", "", True), (False, "", "", True)],
)
def test_commands_ask_on_a_terminal(monkeypatch, command, is_terminal, option, answer, is_changed):
    admin = admin_with(entry("log.retention.ms", WEEK))
    connect_commands_to(admin, monkeypatch)
    monkeypatch.setattr(output, "is_interactive", lambda: is_terminal)
    result = CliRunner().invoke(app, f"{command} {option}".split(), input=f"{answer}\n")
    assert ("up to 30 of its 40 records" in result.stderr) == bool(answer)
    assert any(not call.kwargs for call in admin.alter_configs.call_args_list) == is_changed


@pytest.mark.parametrize(
    "command", ["topics alter orders -c cleanup.policy=compact", "configs alter log.cleanup.policy=compact"]
)
def test_commands_ask_before_compaction(monkeypatch, command):
    admin = admin_with(entry("log.cleanup.policy", "delete"))
    connect_commands_to(admin, monkeypatch)
    monkeypatch.setattr(output, "is_interactive", lambda: True)
    result = CliRunner().invoke(app, command.split(), input="n\n")
    assert "last record of each key" in result.stderr and "Change the cleanup policy on" in result.stderr
    assert all(call.kwargs["validate_only"] for call in admin.alter_configs.call_args_list)
