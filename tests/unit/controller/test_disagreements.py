"""Nodes whose files disagree: what is in force, and whom the controllers name."""

import re
from collections.abc import Mapping

import pytest
from harness.metadata_cluster import cluster_of
from klamm.broker.settings.config import BROKER_DEFINITION, BrokerConfig
from klamm.broker.settings.config_description import ConfigDescriber
from klamm.broker.settings.published_settings import published_settings
from klamm.cluster.deleting_settings import DELETING_SETTINGS, OFFSETS_RETENTION
from klamm.cluster.delta import MetadataDelta
from klamm.cluster.records import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_TOPIC
from klamm.cluster.topic_config import TopicConfig
from klamm.controller.config import CONTROLLER_DEFINITION
from klamm.controller.disagreements import Disagreements
from klamm.node.problems import Problems
from klamm.node.process.system_clock import SystemClock
from klamm.node.security.authorization import STANDARD_AUTHORIZER, Authorization
from klamm.node.settings.compared import authorization_entries
from klamm.proto import command_pb2 as pb
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import ProblemKind

pytestmark = pytest.mark.job("operations")

RETENTION = ProblemKind.RETENTION_DIFFERS
DIFFERS = ProblemKind.SECURITY_DIFFERS
WEAKENED = ProblemKind.SECURITY_WEAKENED
WEEK_MS = 604_800_000
FOR_EVER = {"log.retention.ms": "-1"}
ACLS = {"authorizer.class.name": STANDARD_AUTHORIZER}
LOGINS = {"listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT"}


def config_of(broker_id: int, lines: Mapping[str, str]) -> BrokerConfig:
    needed = {"node.id": str(broker_id), "log.dirs": "data", "controller.quorum.bootstrap.servers": "127.0.0.1:9292"}
    return BrokerConfig.from_properties({**needed, "log.retention.hours": "168", **lines})


class Cluster:
    """Three brokers with a topic, and the problems of the active controller."""

    def __init__(self, *files: Mapping[str, str]) -> None:
        self.state = cluster_of(1, 2, 3)
        self.state.create_topic("a", 1, 3)
        self.problems = Problems(SystemClock(), controller_id=1)
        self.disagreements = Disagreements({}, {})
        for broker_id, lines in enumerate(files, 1):
            self.start(broker_id, lines)

    def start(self, broker_id: int, lines: Mapping[str, str]) -> None:
        config = config_of(broker_id, lines)
        settings = published_settings(config, config.client_listeners)
        own = pb.BrokerFileCommand(broker_id=broker_id, broker_epoch=self.state.epoch(broker_id), settings=settings)
        assert not self.state.run(broker_file=own).response.error_code

    def set_on(self, broker_id: int, name: str, value: str) -> None:
        resource = pb.AlterConfigsResource(
            resource_type=CONFIG_RESOURCE_BROKER,
            resource_name=str(broker_id),
            configs=[pb.AlterableConfig(name=name, value=value, operation=pb.ALTER_CONFIG_SET)],
        )
        self.state.run(incremental_alter_configs=pb.IncrementalAlterConfigsCommand(resources=[resource]))

    def topic(self, broker_id: int = 3) -> TopicConfig:
        return self.state.image.topic_config("a", {}, BrokerId(broker_id))

    def named(self, kind: ProblemKind.ValueType, word: str = "") -> list[int]:
        self.problems.update("settings", self.disagreements.check(self.state.image, is_active=True))
        found = [problem for problem in self.problems.current() if problem.kind == kind and word in problem.message]
        return sorted(problem.broker_id for problem in found)


@pytest.mark.parametrize(
    ("usual", "other", "name", "in_force"),
    [
        (FOR_EVER, {}, "log.retention.ms", "-1"),
        ({"log.retention.hours": "-1"}, {"log.retention.minutes": "5"}, "log.retention.ms", "-1"),
        ({}, {"log.retention.hours": "1"}, "log.retention.ms", str(WEEK_MS)),
        ({}, {"log.retention.bytes": "1000"}, "log.retention.bytes", "-1"),
        ({}, {"log.local.retention.ms": "1000"}, "log.local.retention.ms", "-2"),
        ({}, {"log.local.retention.bytes": "-1"}, "log.local.retention.bytes", "-1"),
        ({"log.cleanup.policy": "compact"}, {}, "log.cleanup.policy", ""),
        ({}, {"log.cleanup.policy": "delete, compact"}, "log.cleanup.policy", "delete"),
        ({}, {"log.cleaner.delete.retention.ms": "0"}, "log.cleaner.delete.retention.ms", "86400000"),
        ({"log.cleaner.min.compaction.lag.ms": "9"}, {}, "log.cleaner.min.compaction.lag.ms", "9"),
        ({}, {OFFSETS_RETENTION: "1"}, OFFSETS_RETENTION, "2147483647"),
        ({OFFSETS_RETENTION: "10080"}, {OFFSETS_RETENTION: "1"}, OFFSETS_RETENTION, "10080"),
        ({}, {"transactional.id.expiration.ms": "1"}, "transactional.id.expiration.ms", str(WEEK_MS)),
        ({}, {"producer.id.expiration.ms": "1"}, "producer.id.expiration.ms", "86400000"),
        ({}, {"remote.log.backup.retention.ms": "0"}, "remote.log.backup.retention.ms", "86400000"),
    ],
)
def test_the_value_that_keeps_most_is_in_force_and_is_described(
    usual: dict[str, str], other: dict[str, str], name: str, in_force: str
) -> None:
    cluster = Cluster(usual, usual, other)
    image = cluster.state.image
    assert image.deleting_settings()[name] == in_force
    assert cluster.named(RETENTION, name) == [1, 2, 3]
    describer = ConfigDescriber(BrokerId(3), BROKER_DEFINITION, config_of(3, other).properties)
    assert [each.value for each in describer.describe(image, CONFIG_RESOURCE_BROKER, "3", [name]).configs] == [in_force]


def test_a_topic_is_described_with_the_retention_in_force() -> None:
    image = Cluster(FOR_EVER, FOR_EVER, {}).state.image
    describer = ConfigDescriber(BrokerId(3), BROKER_DEFINITION, config_of(3, {}).properties)
    (described,) = describer.describe(image, CONFIG_RESOURCE_TOPIC, "a", ["retention.ms"]).configs
    assert described.value == "-1"


def test_different_policies_keep_everything() -> None:
    topic = Cluster({"log.cleanup.policy": "compact"}, {}, {}).topic()
    assert not topic.deleted and not topic.compacted


def test_other_spellings_of_the_same_value_agree() -> None:
    assert Cluster({"log.retention.hours": "168"}, {"log.retention.ms": f"+{WEEK_MS}"}, {}).named(RETENTION) == []


def test_a_shorter_retention_takes_effect_with_the_last_broker() -> None:
    cluster = Cluster({}, {}, {})
    for broker_id in (1, 2, 3):
        assert cluster.topic(1).retention_ms == WEEK_MS
        cluster.start(broker_id, {"log.retention.ms": "1000"})
    assert cluster.topic(1).retention_ms == 1000
    assert cluster.named(RETENTION) == []


def test_a_stopped_broker_holds_its_value_until_it_is_unregistered() -> None:
    cluster = Cluster(FOR_EVER, {}, {})
    cluster.state.fence(1)
    assert cluster.topic().retention_ms == -1
    assert 1 in cluster.named(RETENTION)
    cluster.state.unregister(1)
    cluster.state.run(controller_file=pb.ControllerFileCommand())  # as the active controller does
    assert cluster.topic().retention_ms == WEEK_MS
    assert cluster.named(RETENTION) == []


def test_everything_is_kept_for_a_broker_with_replicas_whose_file_is_unknown() -> None:
    cluster = Cluster({}, {})
    assert cluster.topic().retention_ms == -1
    assert cluster.named(RETENTION) == [3]
    cluster.start(3, {})
    assert cluster.topic().retention_ms == WEEK_MS
    assert cluster.named(RETENTION) == []


def test_a_new_broker_with_the_same_file_changes_no_topic() -> None:
    cluster = Cluster(FOR_EVER, FOR_EVER, FOR_EVER)
    before = cluster.state.image
    cluster.state.register(4)
    cluster.start(1, FOR_EVER)
    assert cluster.named(RETENTION) == []
    assert MetadataDelta.between(before, cluster.state.image).configs_changed == ()
    cluster.start(4, FOR_EVER)
    assert MetadataDelta.between(before, cluster.state.image).configs_changed == ()


def test_a_dynamic_value_of_one_broker_is_only_its_vote() -> None:
    cluster = Cluster({}, {}, {})
    cluster.set_on(1, "log.retention.ms", "1000")
    assert cluster.topic(1).retention_ms == WEEK_MS
    assert cluster.named(RETENTION, "dynamic") == [1]
    cluster.set_on(1, "log.retention.ms", "-1")
    assert cluster.topic(2).retention_ms == -1
    cluster.state.fence(1)
    before = cluster.state.image
    cluster.state.unregister(1)
    assert cluster.topic(2).retention_ms == WEEK_MS
    assert MetadataDelta.between(before, cluster.state.image).configs_changed == ("a",), "leaders learn of it"


def test_the_default_of_the_cluster_and_the_topic_override_all_files() -> None:
    cluster = Cluster(FOR_EVER, {}, {})
    cluster.state.configure(None, log_retention_ms="1000")
    assert cluster.topic().retention_ms == 1000
    cluster.state.configure("a", retention_ms="10")
    assert cluster.topic().retention_ms == 10


@pytest.mark.parametrize(
    "lines",
    [
        {"log.cleaner.enable": "false"},
        {"log.cleaner.tombstone.hold.ms": "0"},
        {"min.insync.replicas": "1"},
        {"delete.topic.enable": "false"},
    ],
)
def test_other_settings_that_can_cost_data_are_named(lines: dict[str, str]) -> None:
    assert Cluster({}, {}, lines).named(RETENTION, *lines) == [1, 2, 3]


def test_a_file_that_names_the_default_attempts_does_not_differ_from_one_without_them() -> None:
    assert Cluster({}, {}, {"group.share.delivery.count.limit": "20"}).named(RETENTION) == []


@pytest.mark.parametrize(
    ("secure", "open_file"),
    [(ACLS, {}), (LOGINS, {}), (ACLS, {**ACLS, "allow.everyone.if.no.acl.found": "true"})],
)
def test_turning_a_protection_on_is_a_notice_and_losing_it_a_fault(
    secure: dict[str, str], open_file: dict[str, str]
) -> None:
    cluster = Cluster(open_file, open_file, open_file)
    for _ in range(2):  # a protection that was turned off everywhere can be turned on again
        for broker_id, still_open in ((1, [2, 3]), (2, [3]), (3, [])):
            cluster.start(broker_id, secure)
            assert (cluster.named(DIFFERS), cluster.named(WEAKENED)) == (still_open, [])
        for broker_id, weakened in ((1, [1]), (1, [1]), (2, [1, 2]), (3, [])):
            cluster.start(broker_id, open_file)
            assert (cluster.named(DIFFERS), cluster.named(WEAKENED)) == ([], weakened)


def test_a_broker_that_joins_without_acls_is_a_fault_until_it_has_them() -> None:
    cluster = Cluster(ACLS, ACLS, ACLS)
    cluster.state.register(4)
    cluster.start(4, {})
    assert cluster.named(WEAKENED, "authorizer.class.name") == [4]
    cluster.start(4, ACLS)
    assert cluster.named(WEAKENED) == []


def test_an_open_listener_under_a_new_name_is_a_fault() -> None:
    closed = {**LOGINS, "listeners": "GRPC://127.0.0.1:9192,KAFKA://10.0.0.1:9092"}
    cluster = Cluster(closed, closed, closed)
    cluster.start(2, {**closed, "listeners": closed["listeners"] + ",PLAINTEXT://10.0.0.1:9093"})
    assert cluster.named(WEAKENED) == [2]


def test_a_further_super_user_is_a_notice_that_does_not_name_the_user() -> None:
    usual = {**ACLS, "super.users": "User:a;User:b"}
    cluster = Cluster(usual, usual, {**ACLS, "super.users": "User:b; User:a"})
    assert cluster.named(DIFFERS) == []
    cluster.start(3, {**ACLS, "super.users": "User:a;User:b;User:mallory"})
    assert cluster.named(DIFFERS, "super.users") == [1, 2, 3]
    assert cluster.named(DIFFERS, "mallory") == cluster.named(WEAKENED) == []


def test_a_standby_controller_names_only_itself() -> None:
    cluster = Cluster(ACLS, ACLS, {**ACLS, **FOR_EVER})
    cluster.state.run(controller_file=pb.ControllerFileCommand(settings={"unclean.leader.election.enable": "false"}))
    own_file = {"unclean.leader.election.enable": "true"}
    standby = Disagreements(own_file, authorization_entries(Authorization()))
    cluster.problems.update(standby, standby.check(cluster.state.image, is_active=True))
    cluster.problems.update(standby, standby.check(cluster.state.image, is_active=False))
    assert {(each.kind, each.broker_id) for each in cluster.problems.current()} == {(RETENTION, -1), (DIFFERS, -1)}


COMPARED_ONLY = {
    "delete.topic.enable",
    "log.cleaner.enable",
    "log.cleaner.tombstone.hold.ms",
    "unclean.leader.election.enable",
    "unclean.recovery.grace.ms",
    "unclean.recovery.timeout.ms",
}
DECIDE_ONLY_WHEN_OR_HOW = {
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "log.cleaner.io.max.bytes.per.second",
    "log.cleaner.max.compaction.lag.ms",
    "log.cleaner.min.cleanable.ratio",
    "log.retention.check.interval.ms",
    "log.segment.delete.delay.ms",
    "offsets.retention.check.interval.ms",
    "producer.id.expiration.check.interval.ms",
}


def test_no_setting_that_sounds_as_if_it_deletes_is_left_out() -> None:
    """Add a new one to DELETING_SETTINGS and to `published_settings`, unless it cannot change what is kept."""
    names = {*BROKER_DEFINITION.keys, *CONTROLLER_DEFINITION.keys}
    suspects = {name for name in names if re.search("retention|expir|delet|clean|compact|purge|ttl", name)}
    assert suspects - COMPARED_ONLY - DECIDE_ONLY_WHEN_OR_HOW == DELETING_SETTINGS.keys()
    config = config_of(1, {})
    assert DELETING_SETTINGS.keys() <= published_settings(config, config.client_listeners).keys()
