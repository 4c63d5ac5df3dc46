"""One cluster of real processes with a bucket, and the clients with which the test looks at it."""

from contextlib import ExitStack

import grpc
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S
from klamm.client import Admin, TopicPartition, read
from klamm.client.structs import EARLIEST, LATEST
from klamm.deploy.local import LocalCluster
from klamm.proto import records_pb2_grpc
from klamm.testing import Kit

from .model import HOLD_HOURS, Row

HOUR_MS = 3_600_000
_SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "log.cleaner.tombstone.hold.ms": HOLD_HOURS * HOUR_MS,
}
_PROMPT_LIBRDKAFKA = {"log_level": 0, "reconnect.backoff.max.ms": 200}


class RefusedError(Exception):
    """A command has ended with an error."""


def row_of(record):
    return Row(record.partition, record.offset, record.key, record.value)


def id_of(record):
    return int(dict(record.headers).get("id", -1))


def by_partition(records):
    """Keeps the order within each partition, so that a reader which mixes it up is noticed."""
    return sorted(records, key=lambda record: record.partition)


class Site:
    def __init__(self, node_count):
        self.node_count = node_count
        self.cluster = LocalCluster(
            node_count, node_count, combined=True, spare=False, bucket=True, testing=True, settings=_SETTINGS
        ).start(timeout_s=WAIT_S)
        self.servers = {"bootstrap_servers": self.cluster.bootstrap_servers}
        self.kafka_servers = self.cluster.kafka_bootstrap_servers
        self.librdkafka = {"bootstrap.servers": self.kafka_servers, **_PROMPT_LIBRDKAFKA}
        self._connect()

    def _connect(self):
        self._clients = ExitStack()
        self.kit = Kit(self.cluster)
        self._clients.callback(self.kit.core.client.close)
        self.admin = self._clients.enter_context(Admin(**self.servers))
        channel = grpc.insecure_channel(self.cluster.bootstrap_servers.split(",")[0])
        self.gateway = records_pb2_grpc.RecordsStub(self._clients.enter_context(channel))

    def close(self):
        try:
            self._clients.close()
        finally:
            self.cluster.close()

    def restore_from_bucket(self):
        self.kit.restore_from_bucket(timeout_s=WAIT_S)
        self._clients.close()
        self._connect()

    def registry_url(self):
        """Starts the registry when it is first needed, which is after a restore or a promotion."""
        return self.cluster.add_registry(timeout_s=WAIT_S)

    def klamm(self, *arguments, may_fail=False):
        """Runs the command, and returns its output."""
        words = [*map(str, arguments), "--bootstrap-servers", self.cluster.bootstrap_servers]
        result = run_klamm(*words, is_known=True)
        if result.returncode and not may_fail:
            raise RefusedError(f"klamm {' '.join(words)}\n{result.stdout}{result.stderr}")
        return result.stdout

    def settle(self):
        """Waits until all brokers know the newest metadata and the ends of all transactions."""
        client = self.kit.core.client
        client.await_metadata()
        self.cluster.wait_until(lambda: client.look_for_markers() is None, timeout_s=WAIT_S)

    def read(self, name, **arguments):
        return by_partition(read(name, **arguments, **self.servers))

    def starts(self, topic):
        return self._offsets(topic, EARLIEST)

    def ends(self, topic):
        return self._offsets(topic, LATEST)

    def _offsets(self, topic, which):
        listed = self.admin.list_offsets(dict.fromkeys(partitions_of(topic), which))
        return {name.partition: place.offset for name, place in listed.items()}

    def logged_errors(self):
        """Returns the errors in the nodes' logs, except the one that a step provokes."""
        logs = sorted(self.cluster.data_folder.glob("*/log.txt"))
        lines = (line for log in logs for line in log.read_text().splitlines())
        return [line for line in lines if " ERROR " in line and " disk_full " not in line]


def partitions_of(topic):
    return [TopicPartition(topic.name, partition) for partition in range(topic.partition_count)]
