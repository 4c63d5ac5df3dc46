"""Runs the files of programs/, and does to them what docs/operations/disaster-recovery.md asks of an operator."""

import json
import os
import select
import shutil
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from contract.frameworks.installation import QUICK_JVM
from contract.processors.orders import ORDERS, PARTITIONS, committed_records
from harness.waiting import WAIT_S
from klamm.client import Consumer, TopicPartition
from klamm.deploy.local import LocalCluster


@contextmanager
def running(command: Sequence[str], folder: Path) -> Iterator[subprocess.Popen[str]]:
    """Runs a program during the block, and then kills it with its children. pytest captures its log."""
    with subprocess.Popen(
        command,
        cwd=folder,
        env=os.environ | QUICK_JVM,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        process_group=0,
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


class Collected(NamedTuple):
    """How often each order has had an effect."""

    results: Counter[str]
    state: Counter[str]


class Collector:
    """A processor with state, whose group and output topic are both called `name`."""

    def __init__(self, name: str, command: Sequence[str], folder: Path) -> None:
        self.name = name
        self._command = command
        self._state = folder / name

    @contextmanager
    def running_on(self, cluster: LocalCluster) -> Iterator[None]:
        self._cluster = cluster
        command = [*self._command, cluster.kafka_bootstrap_servers, self.name, str(self._state)]
        with running(command, self._state.parent) as self._process:
            yield

    def wait_for(self, orders: set[str]) -> None:
        """Waits until the program has committed a result for each of these orders."""
        missing = set(orders)
        servers = self._cluster.bootstrap_servers
        with Consumer(bootstrap_servers=servers, isolation_level="read_committed") as consumer:
            consumer.assign([TopicPartition(self.name, number) for number in range(PARTITIONS)])
            consumer.seek_to_beginning()

            def has_finished() -> bool:
                for records in consumer.poll(timeout_ms=500).values():
                    missing.difference_update(record.value.decode().split()[-1] for record in records)
                return not missing or self._process.poll() is not None

            self._cluster.wait_until(has_finished, timeout_s=WAIT_S, what=f"the results of {self.name}")
        assert self._process.poll() is None, f"{self.name} has failed"

    def collected(self) -> Collected:
        """Reads the output. Each result ends with its own order, and a customer's last result shows the state."""
        lists = [(record.key, record.value.decode().split()) for record in committed_records(self._cluster, self.name)]
        last_lists = dict(lists).values()
        return Collected(
            results=Counter(orders[-1] for _, orders in lists),
            state=Counter(order for orders in last_lists for order in orders),
        )

    def delete_local_state(self) -> None:
        shutil.rmtree(self._state)


class SparkQuery:
    """A query with its own checkpoint and output. All queries share one process of Spark, which is slow to start."""

    def __init__(self, spark: subprocess.Popen[str], folder: Path) -> None:
        self._spark = spark
        self._folder = folder
        self._starting_offsets = "earliest"
        self._outputs: dict[Path, list[str]] = {}

    def catch_up(self, cluster: LocalCluster) -> None:
        """Runs the query until it has read the topic, and stops it."""
        assert self._spark.stdin is not None and self._spark.stdout is not None
        source = {"kafka.bootstrap.servers": cluster.kafka_bootstrap_servers, "startingOffsets": self._starting_offsets}
        output = self._folder / "output"
        sink = {"path": str(output), "checkpointLocation": str(self._folder / "checkpoint")}
        print(json.dumps([source, sink]), file=self._spark.stdin, flush=True)
        readable, _, _ = select.select([self._spark.stdout], [], [], WAIT_S)
        assert readable, "Spark does not catch up"
        response = self._spark.stdout.readline()
        assert response, "Spark has failed"
        self._outputs[output] = json.loads(response)

    def rows(self) -> Counter[str]:
        """Returns how often each order is in the old and the new output together."""
        return Counter(order for orders in self._outputs.values() for order in orders)

    def lower_checkpoint(self, ends: Sequence[int]) -> bool:
        """Switches to a new checkpoint and output if the query is beyond these ends. Returns whether it was."""
        planned = self._offsets_of_last_batch_in("offsets")
        if all(offset <= ends[partition] for partition, offset in planned.items()):
            return False
        finished = self._offsets_of_last_batch_in("commits")
        lowered = {partition: min(offset, ends[partition]) for partition, offset in finished.items()}
        self._starting_offsets = json.dumps({ORDERS: lowered})
        self._folder /= "lowered"
        return True

    def _offsets_of_last_batch_in(self, log: str) -> dict[int, int]:
        checkpoint = self._folder / "checkpoint"
        batch = max(int(file.name) for file in (checkpoint / log).glob("[0-9]*"))
        last_line = (checkpoint / "offsets" / str(batch)).read_text().splitlines()[-1]
        return {int(partition): offset for partition, offset in json.loads(last_line)[ORDERS].items()}
