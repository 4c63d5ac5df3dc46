"""Three combined nodes with two workers each, as on three machines: over TCP, with certificates."""

import json
import re
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

import confluent_kafka
import psutil
import pytest
from harness.free_ports import free_range
from harness.klamm_command import run_klamm
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, Consumer, NewTopic, Producer, ShareConsumer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.transport.tls.authority import CertificateAuthority

HOST = "127.0.0.1"
IDS = (1, 2, 3)
LISTENERS = ("GRPC", "KAFKA", "NODES", "CONTROLLER", "HTTP")
PARTITIONS = 6


class Nodes:
    """The processes and their files."""

    def __init__(self, folder: Path, settings: str = "") -> None:
        self.folder = folder
        self._settings = settings
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._first_port = free_range(2 * len(IDS) * len(LISTENERS))
        self.servers = ",".join(self.address(node_id, "GRPC") for node_id in IDS)
        authority = CertificateAuthority.create("CA", time.time())
        (folder / "ca.pem").write_bytes(authority.certificate)
        for node_id in IDS:
            names = (f"controller/{node_id}", f"broker/{node_id}", f"broker/{1000 + node_id}")
            uris = [f"klamm://test/{name}" for name in names]
            (folder / f"{node_id}.pem").write_bytes(authority.issue("node", hosts=[HOST], uris=uris))

    def address(self, node_id: int, listener: str) -> str:
        return f"{HOST}:{self._first_port + 2 * (len(IDS) * LISTENERS.index(listener) + node_id - 1)}"

    def write_config(self, node_id: int, workers: int = 2) -> Path:
        config = self.folder / f"{node_id}.properties"
        config.write_text(
            f"node.id={node_id}\nnum.workers={workers}\n"
            f"controller.quorum.voters={','.join(f'{each}@' + self.address(each, 'CONTROLLER') for each in IDS)}\n"
            f"listeners={','.join(f'{name}://{self.address(node_id, name)}' for name in LISTENERS[:-1])}\n"
            f"http.listener={self.address(node_id, 'HTTP')}\n"
            f"log.dirs={self.folder}/{node_id}\nmetadata.log.dir={self.folder}/{node_id}/metadata\n"
            f"listener.name.nodes.ssl.keystore.location={self.folder}/{node_id}.pem\n"
            f"listener.name.nodes.ssl.truststore.location={self.folder}/ca.pem\n"
            "offsets.topic.num.partitions=2\ntransaction.state.log.num.partitions=2\n"
            f"{self._settings}"
        )
        return config

    def start(self, node_id: int, *arguments: str, workers: int = 2) -> None:
        config = self.write_config(node_id, workers)
        command = [sys.executable, "-P", "-m", "klamm.deploy.node", "--config", str(config), *arguments]
        with (self.folder / f"{node_id}.log").open("ab") as log:
            self.processes[node_id] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def readiness(self, node_id: int) -> str:
        """Empty if the node is ready."""
        try:
            with urllib.request.urlopen(f"http://{self.address(node_id, 'HTTP')}/readyz", timeout=30):
                return ""
        except urllib.error.HTTPError as error:
            with error:
                return error.read().decode()
        except OSError as error:
            return str(error)

    def wait_until_ready(self) -> None:
        wait_for(lambda: not any(map(self.readiness, IDS)))

    def worker(self, node_id: int) -> psutil.Process:
        (child,) = psutil.Process(self.processes[node_id].pid).children()
        return child

    def log(self, node_id: int) -> str:
        return (self.folder / f"{node_id}.log").read_text()

    def run(self, *arguments: str) -> str:
        done = run_klamm(*arguments, "--bootstrap-servers", self.servers)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def kill_all(self) -> None:
        workers = [child for each in self.processes.values() if each.poll() is None for child in _children(each)]
        for process in self.processes.values():
            process.kill()
            process.wait()
        wait_for(lambda: all(map(_has_ended, workers)))


def _children(process: subprocess.Popen[bytes]) -> list[psutil.Process]:
    return psutil.Process(process.pid).children()


def _has_ended(process: psutil.Process) -> bool:
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with ExitStack() as stack:
        started = Nodes(tmp_path_factory.mktemp("workers"))
        stack.callback(started.kill_all)
        for node_id in IDS:
            started.start(node_id, "--new-quorum")
        started.wait_until_ready()
        yield started


class Load:
    """Writes to all partitions of a new topic. At the end, it checks that each acked record is there once."""

    def __init__(self, nodes: Nodes, topic: str) -> None:
        self._servers, self._topic = nodes.servers, topic
        self._acked: dict[tuple[int, int], bytes] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._produce)

    def __enter__(self) -> None:
        with Admin(bootstrap_servers=self._servers) as admin:
            admin.create_topics([NewTopic(self._topic, PARTITIONS, 3)])
        self._thread.start()
        wait_for(lambda: len(self._acked) >= PARTITIONS)

    def _produce(self) -> None:
        with Producer(bootstrap_servers=self._servers, acks="all") as producer:
            while not self._stop.wait(0.01):
                value, partition = b"%d" % len(self._acked), len(self._acked) % PARTITIONS
                sent = producer.send(self._topic, value, partition=partition).get(timeout=WAIT_S)
                self._acked[partition, sent.offset] = value

    def __exit__(self, kind: object, *_: object) -> None:
        is_writing = self._thread.is_alive()
        self._stop.set()
        self._thread.join()
        if kind is None:
            assert is_writing
            assert self._read() == self._acked

    def _read(self) -> dict[tuple[int, int], bytes]:
        found, partitions = {}, [TopicPartition(self._topic, number) for number in range(PARTITIONS)]
        with Consumer(bootstrap_servers=self._servers) as consumer:
            consumer.assign(partitions)
            consumer.seek_to_beginning()
            ends = consumer.end_offsets(partitions)
            while any(consumer.position(each) < ends[each] for each in partitions):
                for records in consumer.poll(1000).values():
                    found |= {(record.partition, record.offset): record.value for record in records}
        return found


def replicas_of(nodes: Nodes, topic: str) -> list[tuple[int, ...]]:
    with Admin(bootstrap_servers=nodes.servers) as admin:
        return [partition.replicas for partition in admin.describe_topics([topic])[0].partitions]


def test_a_kafka_client_reads_and_writes_in_transactions_at_all_workers(nodes: Nodes) -> None:
    settings = {"bootstrap.servers": nodes.address(1, "KAFKA")}
    nodes.wait_until_ready()  # a broker that is fenced at this moment would lead nothing
    with Admin(bootstrap_servers=nodes.servers) as admin:
        admin.create_topics([NewTopic("wide", PARTITIONS)])
        assert {each.broker_id: each.worker_of for each in admin.describe_cluster().brokers} == {
            **dict.fromkeys(IDS),
            **{1000 + node_id: node_id for node_id in IDS},
        }
    assert sorted(replicas[0] for replicas in replicas_of(nodes, "wide")) == [1, 2, 3, 1001, 1002, 1003]
    producer = confluent_kafka.Producer({**settings, "transactional.id": "wide"})
    producer.init_transactions(WAIT_S)
    producer.begin_transaction()
    for partition in range(PARTITIONS):
        producer.produce("wide", b"%d" % partition, partition=partition)
    producer.commit_transaction(WAIT_S)
    connections = json.loads(nodes.run("clients", "--client", "rdkafka", "--json"))["connections"]
    assert {each["broker_id"] for each in connections} == {1, 2, 3, 1001, 1002, 1003}
    group = {"group.id": "wide", "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer({**settings, **FREQUENT_METADATA, **group})
    try:
        consumer.subscribe(["wide"])
        assert sorted(int(each.value()) for each in consumer.consume(PARTITIONS, WAIT_S)) == list(range(PARTITIONS))
    finally:
        consumer.close()
    assert "unknown_folder" not in nodes.log(1)


def test_a_share_group_takes_jobs_from_all_workers(nodes: Nodes) -> None:
    nodes.wait_until_ready()
    with Admin(bootstrap_servers=nodes.servers) as admin:
        admin.create_topics([NewTopic("jobs", PARTITIONS)])
    assert {replicas[0] for replicas in replicas_of(nodes, "jobs")} >= {1001, 1002, 1003}
    with ShareConsumer("jobs", bootstrap_servers=nodes.servers, group_id="jobs") as queue:
        with Producer(bootstrap_servers=nodes.servers) as producer:
            for partition in range(PARTITIONS):
                producer.send("jobs", b"%d" % partition, partition=partition)
        done = []
        while len(done) < PARTITIONS and (job := queue.poll(WAIT_MS)) is not None:
            job.accept().get()
            done.append(int(job.value))
    assert sorted(done) == list(range(PARTITIONS))


def test_delayed_records_pass_through_workers(nodes: Nodes) -> None:
    with Admin(bootstrap_servers=nodes.servers) as admin, Producer(bootstrap_servers=nodes.servers) as producer:
        admin.ensure_queue("later", partitions=PARTITIONS)
        for number in range(30):
            producer.send("later", b"%d" % number, key=b"%d" % number, delay=0.5)
    with Consumer(
        "later", bootstrap_servers=nodes.servers, auto_offset_reset="earliest", consumer_timeout_ms=WAIT_MS
    ) as consumer:
        arrived = list(islice(consumer, 30))
    assert sorted(int(each.value) for each in arrived) == list(range(30))
    assert all(each.timestamp >= int(dict(each.headers)["deliverAfter"]) for each in arrived)
    assert {each.partition for each in arrived} == set(range(PARTITIONS))


def test_a_broker_and_its_workers_end_together_and_no_record_is_lost(nodes: Nodes) -> None:
    with Load(nodes, "ends"):
        worker = nodes.worker(1)
        nodes.processes[1].kill()
        nodes.processes[1].wait()
        wait_for(lambda: _has_ended(worker))
        nodes.start(1)
        nodes.wait_until_ready()

        nodes.worker(2).terminate()
        assert nodes.processes[2].wait(WAIT_S) == 1, "so that systemd starts it again"
        assert "its worker 1002 was stopped by somebody else" in nodes.log(2)
        assert (nodes.folder / "2" / ".kafka_cleanshutdown").exists()
        nodes.start(2)
        nodes.wait_until_ready()


def test_a_worker_can_be_given_up_and_added_again(nodes: Nodes) -> None:
    def restart(workers: int) -> None:
        children = _children(nodes.processes[3])
        for process in (nodes.processes[3], *children):  # as systemd does
            process.terminate()
        assert nodes.processes[3].wait(WAIT_S) == 0
        nodes.start(3, workers=workers)

    with Load(nodes, "fewer"):
        assert "broker-3 may stop" in nodes.run("broker", "may-stop", "3")
        restart(workers=1)
        assert (nodes.folder / "3" / "worker.1" / ".kafka_cleanshutdown").exists()
        wait_for(lambda: "klamm broker drain 1003" in nodes.readiness(3))
        assert "Unregistered broker-1003" in nodes.run("broker", "drain", "1003")
        nodes.wait_until_ready()
        assert all(3 in replicas for replicas in replicas_of(nodes, "fewer"))
        restart(workers=2)
        nodes.wait_until_ready()
        nodes.run("rebalance", "--execute")
        with Admin(bootstrap_servers=nodes.servers) as admin:
            held = [
                broker for topic in admin.describe_topics() for each in topic.partitions for broker in each.replicas
            ]
        assert abs(held.count(3) - held.count(1003)) <= 1


@pytest.mark.timeout(600)
def test_a_restore_gives_partitions_to_all_workers(tmp_path: Path) -> None:
    url = (tmp_path / "bucket").as_uri()
    with LocalCluster(1, 1, combined=True, bucket=url, spare=False) as old:
        with Admin(bootstrap_servers=old.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", PARTITIONS, 1)])
        with Producer(bootstrap_servers=old.bootstrap_servers) as producer:
            for partition in range(PARTITIONS):
                producer.send("orders", b"order", partition=partition).get(timeout=WAIT_S)
        old.stop()

    new = Nodes(tmp_path, f"remote.log.storage.url={url}\n")
    first = run_klamm("restore", url, f"--config={new.write_config(1)}", "--broker=2", "--broker=3", is_known=True)
    assert first.returncode == 0, first.stderr
    [join] = re.findall(r"--join=\S+", first.stdout)
    for node_id, workers, exit_code in ((2, 1, 1), (2, 2, 0), (3, 2, 0)):
        joined = run_klamm("restore", url, f"--config={new.write_config(node_id, workers)}", join, is_known=True)
        assert joined.returncode == exit_code, joined.stderr

    with ExitStack() as stack:
        stack.callback(new.kill_all)
        for node_id in IDS:
            new.start(node_id)
        new.wait_until_ready()
        assert new.run("consume", "orders", "--from-beginning", "--exit-at-end").count("order") == PARTITIONS
        [topic] = stack.enter_context(Admin(bootstrap_servers=new.servers)).describe_topics(["orders"])
        assert {partition.replicas[0] for partition in topic.partitions} == {1, 2, 3, 1001, 1002, 1003}


def test_a_new_broker_gets_no_partitions_before_its_worker_has_started(tmp_path: Path) -> None:
    with ExitStack() as stack:
        nodes = Nodes(tmp_path)
        stack.callback(nodes.kill_all)
        for node_id in IDS:
            nodes.start(node_id, "--new-quorum", workers=2 if node_id == 1 else 1)
        wait_for(lambda: "worker_started" in nodes.log(1))
        nodes.worker(1).suspend()
        try:
            wait_for(lambda: "broker_registered" in nodes.log(1))
            wait_for(lambda: not nodes.readiness(2) and not nodes.readiness(3))
            admin = stack.enter_context(Admin(bootstrap_servers=nodes.address(2, "GRPC")))
            admin.create_topics([NewTopic("early", PARTITIONS, 1)])
            assert (1,) not in replicas_of(nodes, "early")
        finally:
            nodes.worker(1).resume()
        nodes.wait_until_ready()
