"""The workloads of the other campaigns at a slow pace, all on one cluster, and names that come and go (`churn.py`)."""

import asyncio
import threading
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from itertools import count, product
from random import Random
from typing import Final

import confluent_kafka
from harness.registry_model import COMMON_TEXTS, Register
from klamm.client import AsyncAdmin, Consumer, KafkaError

from campaigns.clients.program import CONFLUENT, KLAMM
from campaigns.clients.workload import ClientWorkload
from campaigns.cluster.cluster import BROKERS, Cluster
from campaigns.queues.workload import QueueWorkload
from campaigns.registry.workload import RegistryWorkload, request_for
from campaigns.soak.churn import PREFIX, RETAINED, Churn
from campaigns.soak.flood import Flood
from campaigns.soak.leaks import FILLED_RUN_S
from campaigns.soak.sampler import Sampler
from campaigns.workload import Options, Report, Workload

READER_GROUPS: Final = (f"{PREFIX}reader-classic", f"{PREFIX}reader-consumer")
"""Each has one member from start to end, which reads the retained topic and commits automatically."""
ROUND_EVERY_S: Final = 4.0
_SAMPLES: Final = 900
_SAMPLE_EVERY_S: Final = (5.0, 10.0)
_SWEEP_S_MAX: Final = 120.0
_POLL_S: Final = 1.0
_CHECKED_CHARACTERS: Final = 10_000


class _SlowQueue(QueueWorkload):
    def start(self) -> None:
        super().start()  # at the usual pace, because it waits until each worker has had a job
        self.burst_every_s = 2.0


class _SlowRegistry(RegistryWorkload):
    """A registry stores each id that was deleted permanently, so that it is never given out again. Such data would
    look like a leak. So new schemas are rare here, and one subject in each context keeps the ids of the common ones.
    """

    pause_s = 6.0
    awaited_writes = 4
    new_one_in = 20
    topic_configs: Mapping[str, str] = {"segment.bytes": "32768", "delete.retention.ms": "60000"}

    def start(self) -> None:
        super().start()
        random = Random(self.options.seed)
        for subject, number in product(("kept", ":.other:kept"), range(COMMON_TEXTS)):
            self.repeat(random, *request_for(subject, Register(f"schema {number}")))

    def after_change(self, random: Random) -> None:
        """Lets the first instance parse a new schema without storing it, which fills its cache within an hour."""
        method, _, body = request_for("kept", Register(f"{random.random()}".ljust(_CHECKED_CHARACTERS)))
        self._send(self.urls[0], method, "/compatibility/subjects/kept/versions", body)


class SoakWorkload(ClientWorkload):
    """The paces are low, so that the histories of hours can be checked in minutes."""

    # The history's checker needs all records, so no segment is deleted. More and more segments would look like a leak.
    segment_bytes = 1 << 30
    copied_per_second = 1
    # glibc gives each thread a heap that keeps freed memory. These heaps fill for minutes, which would hide a leak.
    environment: Mapping[str, str] = {"MALLOC_ARENA_MAX": "1"}

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self.queue = _SlowQueue(cluster, options, report)
        self.registry = _SlowRegistry(cluster, options, report)
        shortest_s, longest_s = _SAMPLE_EVERY_S
        self.sampler = Sampler(min(max(options.seconds / _SAMPLES, shortest_s), longest_s))
        self.churn = ChurnWorkload(cluster, options, report, self.sampler)
        self._parts: tuple[Workload, ...] = (self.churn, self.queue, self.registry)

    def start(self) -> None:
        for spec in self.cluster.layout.nodes:
            self.sampler.watch(spec.name, partial(self.cluster.processes.pid, spec), spec.log_path)
        self.sampler.start()
        self.churn.start()  # first, because its flood needs the whole machine
        super().start()
        self.queue.start()
        self.registry.start()
        instance = self.registry.instances[0]
        self.sampler.watch(instance.name, instance.running_pid, instance.errors)
        for library in (KLAMM, CONFLUENT):  # until a fault kills them
            program = self.programs.current[library]
            self.sampler.watch(f"client {library}", program.running_pid, program.errors)

    def finish(self) -> None:
        self.sampler.stop()
        for part in self._parts:
            part.finish()
        super().finish()

    def close(self) -> None:
        self.sampler.stop()
        for part in self._parts:
            part.close()
        super().close()


class ChurnWorkload(Workload):
    """Runs a round every few seconds, and the readers of the retained topic. Those go on until `close`."""

    def __init__(self, cluster: Cluster, options: Options, report: Report, sampler: Sampler) -> None:
        super().__init__(cluster, options, report)
        self._sampler = sampler
        self.rounds: Counter[str] = Counter()
        """See `Churn.counts`."""
        self._pool = ThreadPoolExecutor(1 + len(READER_GROUPS))
        self._threads: list[Future[None]] = []
        self._prepared = threading.Event()
        self._finishing = threading.Event()
        self._closing = threading.Event()

    def start(self) -> None:
        self._threads = [self._pool.submit(lambda: asyncio.run(self._run_rounds()))]
        while not self._prepared.wait(_POLL_S):
            self.raise_failure()
        self._threads += [self._pool.submit(self._read_with_sdk), self._pool.submit(self._read_with_confluent)]

    def raise_failure(self) -> None:
        """Raises the error of a thread that has failed."""
        for thread in self._threads:
            if thread.done():
                thread.result()

    def finish(self) -> None:
        self._finishing.set()
        self._threads[0].result()

    def close(self) -> None:
        self._closing.set()
        self._finishing.set()
        self._pool.shutdown()

    async def _run_rounds(self) -> None:
        connection = self.cluster.connection(KLAMM)
        async with AsyncAdmin(**connection, client_id="churn-admin") as admin:
            churn = Churn(admin, connection, self.cluster.layout.kafka_bootstrap_servers, BROKERS)
            self.rounds = churn.counts
            await churn.prepare()
            if self.options.seconds >= FILLED_RUN_S:
                first = self.cluster.layout.brokers[0]
                await Flood(churn, admin, connection, first, self._sampler.watched[first.name]).run()
            self._prepared.set()
            for number in count(1):
                if self._finishing.is_set():
                    break
                await asyncio.gather(churn.run_round(number), asyncio.sleep(ROUND_EVERY_S))
            deadline = time.monotonic() + _SWEEP_S_MAX
            while not self._closing.is_set() and any(left := await churn.leftovers()):
                assert time.monotonic() < deadline, f"these topics, groups and users cannot be deleted: {left}"
                with suppress(KafkaError):  # a broker still listed what was deleted already
                    await churn.sweep()
                await asyncio.sleep(_POLL_S)

    def _read_with_sdk(self) -> None:
        connection = self.cluster.connection(KLAMM)
        with Consumer(
            RETAINED,
            **connection,
            group_id=READER_GROUPS[0],
            auto_offset_reset="earliest",
            isolation_level="read_uncommitted",
        ) as consumer:
            while not self._closing.is_set():
                consumer.poll(_POLL_S * 1000)

    def _read_with_confluent(self) -> None:
        group = {"group.id": READER_GROUPS[1], "group.protocol": "consumer", "auto.offset.reset": "earliest"}
        with closing(
            confluent_kafka.Consumer({**self.cluster.connection(CONFLUENT), **group, "log_level": 0})
        ) as consumer:
            consumer.subscribe([RETAINED])
            while not self._closing.is_set():
                consumer.poll(_POLL_S)
