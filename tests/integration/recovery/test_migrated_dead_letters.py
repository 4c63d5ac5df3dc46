"""`klamm migrate` takes the dead-letter topic of a queue along with the topics that the queue reads."""

import json
from collections.abc import Iterator

import pytest
from harness.migration import KafkaSide, migrate
from klamm.client import Admin, ConfigResource, NewTopic
from klamm.client.queue_settings import DEAD_LETTER_TOPIC, TOPICS
from klamm.deploy.local import LocalCluster
from klamm.proto.queues import TAKES_DEAD_LETTERS


class Clusters:
    """The source has the queues `mailers` for `mails` and `printers` for `labels`, each with its dead letters."""

    def __init__(self, source: LocalCluster, target: LocalCluster, theirs: Admin, ours: Admin) -> None:
        self._source = source.kafka_bootstrap_servers
        self._target = target.bootstrap_servers
        self.theirs = theirs
        self.ours = ours
        theirs.create_topics([NewTopic("mails", 1), NewTopic("labels", 1)])
        takes = {TAKES_DEAD_LETTERS: "true"}
        theirs.create_topics([NewTopic(name, 1, topic_configs=takes) for name in ("dlq.mailers", "dlq.printers")])
        KafkaSide(self._source).write("dlq.mailers", [(None, b"failed")])
        self.set_up("mailers", {DEAD_LETTER_TOPIC: "dlq.mailers", TOPICS: "mails"})
        self.set_up("printers", {DEAD_LETTER_TOPIC: "dlq.printers"})  # only its offsets say what it reads
        theirs.alter_share_group_offsets("printers", {("labels", 0): 0})

    def set_up(self, queue: str, settings: dict[str, str]) -> None:
        self.theirs.alter_configs([ConfigResource("GROUP", queue, settings)])

    def migrate(self, command: str, *, with_source: bool = True, exit_code: int = 0) -> str:
        source = self._source if with_source else None
        done = migrate(*command.split(), source=source, target=self._target, exit_code=exit_code)
        return done.stdout if exit_code == 0 else done.stderr

    def promote(self, topic: str) -> list[str]:
        return list(json.loads(self.migrate(f"promote {topic} --quiet-seconds=0 --json"))["promoted"])


@pytest.fixture
def clusters() -> Iterator[Clusters]:
    with (
        LocalCluster(1, 1, combined=True, spare=False) as source,
        LocalCluster(1, 1, combined=True, spare=False) as target,
        Admin(bootstrap_servers=source.bootstrap_servers) as theirs,
        Admin(bootstrap_servers=target.bootstrap_servers) as ours,
    ):
        yield Clusters(source, target, theirs, ours)


def test_each_command_takes_the_dead_letter_topic_along(clusters: Clusters) -> None:
    def planned(options: str) -> list[str]:
        return [topic["name"] for topic in json.loads(clusters.migrate(f"plan --json {options}"))["topics"]]

    assert planned("--topic=labels") == ["dlq.printers", "labels"]
    assert planned("--topic=mails --exclude=dlq.*") == ["mails"]

    assert "'dlq.mailers' does not exist" in clusters.migrate("copy --once --topic=mails --exclude=dlq.*", exit_code=1)

    assert "Copied 1 offset in 2 partitions" in clusters.migrate("copy --once --topic=mails")

    assert clusters.ours.list_topics() == ["__consumer_offsets", "dlq.mailers", "mails"]
    [[setting]] = clusters.ours.describe_configs(
        [ConfigResource("GROUP", "mailers", {DEAD_LETTER_TOPIC: None})]
    ).values()
    assert setting.value == "dlq.mailers"
    assert "2 topics" in clusters.migrate("verify --topic=mails")
    assert clusters.promote("mails") == ["dlq.mailers", "mails"]


def test_a_forced_promotion_takes_it_along(clusters: Clusters) -> None:
    clusters.migrate("copy --once")

    promotion = json.loads(clusters.migrate("promote --force --yes --json labels", with_source=False))

    assert promotion["promoted"] == ["dlq.printers", "labels"]


def test_a_shared_one_is_promoted_with_the_last_of_its_queues(clusters: Clusters) -> None:
    clusters.set_up("printers", {DEAD_LETTER_TOPIC: "dlq.mailers"})
    clusters.migrate("copy --once")

    assert clusters.promote("mails") == ["mails"]
    assert clusters.promote("labels") == ["dlq.mailers", "labels"]
