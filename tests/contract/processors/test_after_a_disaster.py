"""Spark, quixstreams and Kafka Streams miss nothing if the operator follows docs/operations/disaster-recovery.md.

The orders are named for when they are sent: "kept" before the backup, "recent" while it is made, "lost" after it, and
"new" after the recovery. All processors go through each disaster together, and the tests then look at the outcome.
"""

import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest
from contract.frameworks.installation import Frameworks
from contract.kafka_tools import compiled
from contract.processors import recoveries
from contract.processors.engines import Collected, Collector, SparkQuery, running
from contract.processors.orders import ORDERS, PARTITIONS, orders_after_offsets_of, orders_in, send, steady_orders
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster

pytestmark = [pytest.mark.rules("51"), pytest.mark.timeout(1200)]  # the first test installs the processors

PROGRAMS: Final = Path(__file__).with_name("programs")
for_each_collector = pytest.mark.parametrize("collector", ["quixstreams", "kafka-streams"])


@dataclass(frozen=True)
class Outcome:
    sent: set[str]
    present: set[str]  # the restored and the new orders
    surplus_max: dict[str, Counter[str]]  # for each collector, the effects that the page allows beyond `present`
    spark_ahead: Counter[str]
    spark_behind: Counter[str]
    collected: dict[str, Collected]


def test_spark_with_a_lowered_checkpoint_has_each_order_once_including_the_lost_ones(outcome: Outcome) -> None:
    assert outcome.spark_ahead == Counter(outcome.sent)


def test_spark_that_was_behind_keeps_its_checkpoint_and_has_each_order_once(outcome: Outcome) -> None:
    assert outcome.spark_behind == Counter(outcome.present)


@for_each_collector
def test_results_and_state_miss_no_order(outcome: Outcome, collector: str) -> None:
    for counts in outcome.collected[collector]:
        assert not outcome.present - counts.keys()


@for_each_collector
def test_results_and_state_have_no_more_than_the_promised_repeats(outcome: Outcome, collector: str) -> None:
    for counts in outcome.collected[collector]:
        surplus = counts - Counter(outcome.present)
        assert surplus <= outcome.surplus_max[collector]


@pytest.fixture(scope="module")
def spark(frameworks: Frameworks, tmp_path_factory: pytest.TempPathFactory) -> Iterator[subprocess.Popen[str]]:
    class_path = frameworks.class_path("spark")
    python = frameworks.python("spark")
    command = ["env", f"PYSPARK_PYTHON={python}", python, str(PROGRAMS / "with_spark.py"), class_path]
    with running(command, tmp_path_factory.mktemp("spark")) as process:
        yield process


@pytest.fixture(scope="module")
def commands(frameworks: Frameworks) -> dict[str, list[str]]:
    class_path = compiled(PROGRAMS / "WithStreams.java", frameworks.class_path("streams"))
    # RocksDB unpacks its library into the temporary folder, and a killed JVM would leave it there.
    java = ["java", "-Djava.io.tmpdir=.", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    return {
        "quixstreams": [frameworks.python("quixstreams"), str(PROGRAMS / "with_quixstreams.py")],
        "kafka-streams": [*java, "-cp", class_path, "WithStreams"],
    }


@pytest.fixture(scope="module", params=[recoveries.bucket, recoveries.directory, recoveries.standby])
def outcome(
    request: pytest.FixtureRequest,
    commands: dict[str, list[str]],
    spark: subprocess.Popen[str],
    tmp_path_factory: pytest.TempPathFactory,
) -> Outcome:
    save = request.param
    is_bucket = save is recoveries.bucket
    folder = tmp_path_factory.mktemp(save.__name__)
    collectors = [Collector(name, command, folder) for name, command in commands.items()]
    ahead = SparkQuery(spark, folder / "ahead")
    behind = SparkQuery(spark, folder / "behind")

    with ExitStack() as exits:
        cluster = recoveries.new_cluster(exits, has_bucket=is_bucket)
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(name, PARTITIONS) for name in (ORDERS, *commands)])
        kept = send(cluster, "kept", range(60))
        behind.catch_up(cluster)
        kept |= send(cluster, "kept", range(60, 100))
        with all_running(collectors, cluster):
            wait_for_all(collectors, kept)
            with steady_orders(cluster, "recent") as recent:
                wait_for_all(collectors, {"recent-0"})
                recover = save(cluster, folder, exits)
            lost = send(cluster, "lost", range(50))
            wait_for_all(collectors, lost)
            ahead.catch_up(cluster)
            cluster.kill(1)

        # The page's steps: the consumers have stopped, and the producer waits for the rest.
        cluster = recover()
        for collector in collectors:
            collector.delete_local_state()
        ends = restored_ends(cluster)
        assert ahead.lower_checkpoint(ends)
        assert not behind.lower_checkpoint(ends)

        restored = orders_in(cluster)
        assert kept < restored <= kept | recent
        surplus_max: dict[str, Counter[str]] = {}
        for name in commands:
            read_again = orders_after_offsets_of(cluster, name)
            assert read_again.keys() <= recent, "the offsets are older than the last commit before the backup"
            # A standby does not have all topics and offsets as they were at one moment.
            surplus_max[name] = read_again + Counter(recent - restored) if save is recoveries.standby else Counter()

        # There are more new orders than lost ones, so that an old position would be in range again.
        new = send(cluster, "new", range(len((recent | lost) - restored) + 30))
        with all_running(collectors, cluster):
            wait_for_all(collectors, new)
        ahead.catch_up(cluster)
        behind.catch_up(cluster)
        return Outcome(
            sent=kept | recent | lost | new,
            present=restored | new,
            surplus_max=surplus_max,
            spark_ahead=ahead.rows(),
            spark_behind=behind.rows(),
            collected={collector.name: collector.collected() for collector in collectors},
        )


@contextmanager
def all_running(collectors: Sequence[Collector], cluster: LocalCluster) -> Iterator[None]:
    with ExitStack() as exits:
        for collector in collectors:
            exits.enter_context(collector.running_on(cluster))
        yield


def wait_for_all(collectors: Sequence[Collector], orders: set[str]) -> None:
    for collector in collectors:
        collector.wait_for(orders)


def restored_ends(cluster: LocalCluster) -> Sequence[int]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        (topic,) = admin.describe_topics([ORDERS])
    (restore,) = topic.restores
    return restore.ends
