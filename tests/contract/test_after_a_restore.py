"""Clients that have seen a lost history miss nothing of the new one (rule 51)."""

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from contract.printing_consumer import LIBRARIES, TOPIC
from contract.share_consumers import next_records, worker
from harness.klamm_command import run_klamm
from harness.migration import migrate
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.operations.lag import group_lags
from klamm.testing.relay import Relay

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(600)]

ORDERS = TopicPartition(TOPIC, 0)
GROUPS = ("java", *LIBRARIES)
GRACE_S = 10
SETTINGS = {"remote.log.backup.interval.ms": 500, "offsets.topic.num.partitions": 1}

type Recovery = Callable[[LocalCluster, LocalCluster, Path], AbstractContextManager[None]]


class Reader:
    """The process of one library's consumer, whose group has the name of the library."""

    def __init__(self, cluster: LocalCluster, library: str, folder: Path, reset: str) -> None:
        servers = cluster.bootstrap_servers if library == "sdk" else cluster.kafka_bootstrap_servers
        program = Path(__file__).with_name("printing_consumer.py")
        self._command = [sys.executable, "-P", str(program), library, servers, reset]
        if library == "java":
            arguments = ["--bootstrap-server", servers, "--topic", TOPIC, "--group", library]
            # As disaster-recovery.md advises: with this check, version 4.4.0 sometimes stalls or fails.
            arguments += ["--command-property", "metadata.cluster.check.enable=false"]
            if reset == "earliest":
                arguments.append("--from-beginning")
            self._command = KafkaTools().command("kafka-console-consumer", *arguments)
        self.library = library
        self._cluster = cluster
        self._output = folder / f"{library}.out"
        self._errors = folder / f"{library}.err"
        self.start()

    def start(self) -> None:
        with self._output.open("a") as output, self._errors.open("a") as errors:
            print(file=output, flush=True)  # Java may have been killed between a value and its line break
            self.process = subprocess.Popen(self._command, stdout=output, stderr=errors)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        sys.stderr.write(f"--- {self.library}\n" + self._errors.read_text(errors="replace"))  # shown if the test fails

    def restart(self) -> None:
        """Gives a terminated reader some time to commit and close, then kills it as a supervisor would.

        aiokafka's `stop` retries its last commit forever if it has lost the coordinator just before.
        """
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(GRACE_S)
        self.process.kill()
        self.process.wait()
        self.start()

    def printed(self) -> list[str]:
        return self._output.read_text().splitlines()

    def missing(self, values: list[str]) -> set[str]:
        return set(values) - set(self.printed())

    def wait_for_exit_or(self, values: list[str]) -> None:
        """Waits for all values, because a consumer may read on at its old position before it goes back."""

        def has_finished() -> bool:
            return not self.missing(values) or self.process.poll() is not None

        self._cluster.wait_until(has_finished, timeout_s=WAIT_S, what=f"{self.library} reads up to {values[-1]}")

    def expect(self, values: list[str]) -> None:
        self.wait_for_exit_or(values)
        assert not self.missing(values), self.library

    def restart_after_failure(self, error: str) -> None:
        assert self.process.wait(WAIT_S) != 0, self.library
        assert error in self._errors.read_text(errors="replace"), self.library
        self.start()


@contextmanager
def started_readers(cluster: LocalCluster, folder: Path, reset: str = "latest") -> Iterator[list[Reader]]:
    with ExitStack() as stack:
        yield [stack.enter_context(closing(Reader(cluster, library, folder, reset))) for library in GROUPS]


def send(cluster: LocalCluster, word: str, count: int) -> list[str]:
    values = [f"{word} {number}" for number in range(count)]
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for sent in [producer.send(TOPIC, value.encode()) for value in values]:
            sent.get(WAIT_S)
    return values


@contextmanager
def lost_seconds(cluster: LocalCluster) -> Iterator[None]:
    """Restores the cluster, at its old addresses, to how it was before the block."""
    assert cluster.bucket_url is not None
    bucket = cluster.bucket_url.removeprefix("file://")
    cluster.stop()  # which makes a last restore point
    saved = shutil.copytree(bucket, f"{bucket}-saved")
    cluster.start()
    yield
    cluster.kill(1)
    shutil.rmtree(bucket)
    shutil.move(saved, bucket)
    cluster.restore_from_bucket()


@contextmanager
def promoted_standby(primary: LocalCluster, successor: LocalCluster, _folder: Path) -> Iterator[None]:
    """Makes the successor a standby that lacks what the block writes, and promotes it by force."""
    migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=successor.bootstrap_servers)
    yield
    primary.kill(1)
    migrate("promote", "--force", "--yes", "*", source=None, target=successor.bootstrap_servers)


@contextmanager
def restored_directory(primary: LocalCluster, successor: LocalCluster, folder: Path) -> Iterator[None]:
    """Makes a backup before the block, and restores it into the successor afterwards."""

    def run(command: str, cluster: LocalCluster) -> None:
        done = run_klamm(command, str(folder), "--bootstrap-servers", cluster.bootstrap_servers, is_known=True)
        assert done.returncode == 0, done.stdout + done.stderr

    run("backup", primary)
    yield
    primary.kill(1)
    run("restore", successor)


@contextmanager
def forwarded_addresses(primary: LocalCluster, successor: LocalCluster) -> Iterator[None]:
    """Lets the successor answer at the addresses of the dead primary, as after a change in DNS."""
    (old,) = primary.layout.brokers
    (new,) = successor.layout.brokers
    assert old.kafka_port is not None and new.kafka_port is not None
    kafka_port = new.kafka_port
    with closing(Relay(lambda: [new.port], old.port)), closing(Relay(lambda: [kafka_port], old.kafka_port)):
        yield


def create_topic(cluster: LocalCluster, *, groups: Sequence[str] = ()) -> None:
    """Creates the topic, and commits its first offset for these groups."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(TOPIC, 1, 1)])
        for group in groups:
            admin.alter_consumer_group_offsets(group, {ORDERS: 0})


def read_kept_records(cluster: LocalCluster, readers: list[Reader]) -> None:
    kept = send(cluster, "kept", 100)
    for reader in readers:
        reader.expect(kept)


def wait_for_commits(cluster: LocalCluster) -> None:
    """Waits until all groups have committed the end of the topic."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:

        def check() -> None:
            groups = list(admin.describe_consumer_groups(GROUPS).values())
            for name, lags in group_lags(admin, groups).items():
                assert [lag.lag for lag in lags if lag.current_offset is not None] == [0], name

        cluster.eventually(check, timeout_s=WAIT_S, what="all groups commit")


def read_lost_records_and_pause(cluster: LocalCluster, readers: list[Reader]) -> None:
    lost = send(cluster, "lost", 50)
    for reader in readers:
        reader.expect(lost)
        reader.process.send_signal(signal.SIGSTOP)  # so that the producer is back first


def send_new_records_and_resume(cluster: LocalCluster, readers: list[Reader], *, is_restarted: bool) -> list[str]:
    """Sends more records than were lost, so that an old position is in range again."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        known = [group.group_id for group in admin.list_consumer_groups() if group.group_id in GROUPS]
        assert not any(group.members for group in admin.describe_consumer_groups(known).values())
    new = send(cluster, "new", 80)

    for reader in readers:
        if is_restarted:
            reader.process.terminate()
        reader.process.send_signal(signal.SIGCONT)
    for reader in readers if is_restarted else ():
        reader.restart()
    return new


def expect_sdk_to_follow_a_new_topic_id(reader: Reader, new: list[str]) -> None:
    """A running consumer either asks for a restart, or joins its group again first and needs none."""
    reader.wait_for_exit_or(new)
    if reader.missing(new):
        reader.restart_after_failure("OffsetOutOfRangeError")
    reader.expect(new)


@pytest.fixture
def needs_java() -> None:
    try:
        KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))


running_or_restarted = pytest.mark.parametrize("is_restarted", [False, True], ids=["running", "restarted"])


@pytest.mark.rules("51")
@running_or_restarted
@pytest.mark.usefixtures("needs_java")
def test_consumers_of_all_libraries_read_every_new_record(is_restarted: bool, tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True, bucket=True, settings=SETTINGS) as cluster:
        create_topic(cluster, groups=GROUPS)
        with started_readers(cluster, tmp_path) as readers:
            read_kept_records(cluster, readers)
            with lost_seconds(cluster):
                read_lost_records_and_pause(cluster, readers)
            new = send_new_records_and_resume(cluster, readers, is_restarted=is_restarted)
            for reader in readers:
                reader.expect(new)
            wait_for_commits(cluster)


@pytest.mark.rules("51")
@running_or_restarted
@pytest.mark.parametrize("recovery", [promoted_standby, restored_directory])
@pytest.mark.usefixtures("needs_java")
def test_consumers_of_all_libraries_skip_nothing_in_another_cluster(
    recovery: Recovery, is_restarted: bool, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        primary = stack.enter_context(LocalCluster(1, 1, combined=True, spare=False))
        successor = stack.enter_context(LocalCluster(1, 1, combined=True, spare=False))
        create_topic(primary, groups=GROUPS)
        readers = stack.enter_context(started_readers(primary, tmp_path))
        read_kept_records(primary, readers)
        wait_for_commits(primary)  # so that no group can recover by reading everything again
        with recovery(primary, successor, tmp_path / "backup"):
            read_lost_records_and_pause(primary, readers)
        stack.enter_context(forwarded_addresses(primary, successor))
        new = send_new_records_and_resume(successor, readers, is_restarted=is_restarted)
        for reader in readers:
            reader.expect(new)
            if reader.library == "sdk":
                assert reader.printed().count("kept 0") == 1
        wait_for_commits(successor)


@pytest.mark.hole("commit-after-restore")
@pytest.mark.rules("51")
def test_a_running_aiokafka_skips_nothing_if_the_backup_lacks_its_group(tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(1, 1, combined=True, bucket=True, settings=SETTINGS))
        create_topic(cluster)
        with lost_seconds(cluster):
            reader = stack.enter_context(closing(Reader(cluster, "aiokafka", tmp_path, "earliest")))
            read_lost_records_and_pause(cluster, [reader])
        reader.expect(send_new_records_and_resume(cluster, [reader], is_restarted=False))


class AiokafkaSkipsError(Exception):
    """aiokafka knows no topic ids or leader epochs, so it keeps its position in a topic that was created again."""


KNOWN_SKIP = pytest.mark.xfail(
    raises=AiokafkaSkipsError, strict=True, reason="a backup without topics leaves no note of the restore"
)


@pytest.mark.rules("51")
@pytest.mark.parametrize("is_restarted", [pytest.param(False, marks=KNOWN_SKIP), True], ids=["running", "restarted"])
@pytest.mark.usefixtures("needs_java")
def test_consumers_of_all_libraries_skip_nothing_in_a_topic_that_the_restore_point_lacked(
    is_restarted: bool, tmp_path: Path
) -> None:
    """The restore point lacks the groups' offsets too. With "latest", each would start at the end, like a new group."""
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(1, 1, combined=True, bucket=True, settings=SETTINGS))
        with lost_seconds(cluster):
            create_topic(cluster, groups=GROUPS)
            readers = stack.enter_context(started_readers(cluster, tmp_path, "earliest"))
            read_lost_records_and_pause(cluster, readers)
        if is_restarted:
            for reader in readers:
                reader.process.kill()  # before the topic exists, or aiokafka could still commit its old position
        create_topic(cluster)
        new = send_new_records_and_resume(cluster, readers, is_restarted=is_restarted)
        if not is_restarted:
            by_library = {reader.library: reader for reader in readers}
            expect_sdk_to_follow_a_new_topic_id(by_library["sdk"], new)
            by_library["confluent-kafka"].restart_after_failure("The group id does not exist")

        # A consumer may read on at its old position before it starts over, so the last record proves nothing.
        wait_for_commits(cluster)
        skipping = {reader.library for reader in readers if reader.missing(new)}
        if skipping == {"aiokafka"}:
            raise AiokafkaSkipsError
        assert not skipping


@pytest.mark.hole("member-id-before-high-epoch")
@pytest.mark.rules("51")
def test_a_share_consumer_of_librdkafka_works_with_the_epochs_after_a_restore() -> None:
    with LocalCluster(1, 1, combined=True, bucket=True, settings=SETTINGS) as cluster:
        create_topic(cluster)
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.ensure_queue(TOPIC, topics=[TOPIC], delays=False)
        cluster.stop()
        cluster.restore_from_bucket()
        send(cluster, "new", 1)
        with closing(worker(cluster.kafka_bootstrap_servers, TOPIC)) as consumer:
            assert [message.value() for message in next_records(consumer)] == [b"new 0"]


def register(cluster: LocalCluster, field: str, subject: str = "payments-value") -> tuple[int, int]:
    """Returns the id and the version of a new schema."""
    schema = {"type": "record", "name": "Order", "fields": [{"name": field, "type": "int", "default": 0}]}
    body = json.dumps({"schema": json.dumps(schema)}).encode()
    url = f"{cluster.registry_url}/subjects/{subject}/versions"
    with urlopen(Request(url, body, {"Content-Type": "application/json"})) as response:
        registered = json.load(response)
    return registered["id"], registered["version"]


@pytest.mark.rules("51")
def test_a_restored_registry_gives_no_id_again_and_continues_the_versions() -> None:
    with LocalCluster(1, 1, combined=True, bucket=True, registry=True, settings=SETTINGS) as cluster:
        assert register(cluster, "kept") == (1, 1)
        with lost_seconds(cluster):
            assert register(cluster, "refund") == (2, 2)
        schema_id, version = register(cluster, "payment")
        assert schema_id > 2 and version == 2
        schema_id, version = register(cluster, "parcel", "parcels-value")
        assert schema_id > 2 and version == 1
        assert register(cluster, "kept") == (1, 1)


def test_a_standby_that_has_the_lost_records_of_its_restored_primary_stops() -> None:
    with ExitStack() as stack:
        primary = stack.enter_context(LocalCluster(1, 1, combined=True, bucket=True, settings=SETTINGS))
        standby = stack.enter_context(LocalCluster(1, 1, combined=True))
        copy = partial(
            migrate, "copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers
        )
        send(primary, "kept", 4)
        with lost_seconds(primary):
            send(primary, "lost", 2)
            copy()
        stopped = copy(exit_code=1)
        assert "--again" in stopped.stdout + stopped.stderr


@pytest.mark.rules("51")
def test_a_forced_promotion_leaves_a_note_that_the_way_back_copies() -> None:
    with ExitStack() as stack:
        primary, standby = (stack.enter_context(LocalCluster(1, 1, combined=True)) for _ in range(2))
        admin = stack.enter_context(Admin(bootstrap_servers=primary.bootstrap_servers))
        admin.create_topics([NewTopic(TOPIC, 1, 1)])
        send(primary, "kept", 4)
        admin.alter_consumer_group_offsets("behind", {ORDERS: 1})
        admin.alter_consumer_group_offsets("caught-up", {ORDERS: 4})
        migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
        migrate("promote", "--force", "--yes", "*", source=None, target=standby.bootstrap_servers)
        send(standby, "new", 2)

        admin.delete_topics([TOPIC])
        migrate("copy", "--once", source=standby.kafka_bootstrap_servers, target=primary.bootstrap_servers)
        migrate("verify", source=standby.kafka_bootstrap_servers, target=primary.bootstrap_servers)
        (restore,) = admin.describe_topics([TOPIC])[0].restores
        assert restore.ends == (4,)
        groups = admin.describe_consumer_groups(["behind", "caught-up"])
        by_group = group_lags(admin, list(groups.values()))
        lags = {name: (lag.current_offset, lag.lag) for name in groups for lag in by_group[name]}
        assert lags == {"behind": (1, 5), "caught-up": (4, 2)}
