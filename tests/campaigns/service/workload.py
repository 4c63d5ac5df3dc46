"""A steady stream of orders, some of which cannot be billed, and four copies of the service."""

import json
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from random import Random
from typing import Final

from klamm.client import Admin, KafkaError, NewTopic, Producer

from campaigns.child_process import ChildProcess
from campaigns.cluster.cluster import Cluster
from campaigns.service.program import COPIES, DEAD_LETTERS, GROUP, INVOICES, ORDERS, Order
from campaigns.workload import Options, Report, Workload

_PARTITIONS: Final = 6
_KEYS: Final = 60
_KIND_WEIGHTS: Final = {
    "plain": 954,
    "flaky": 15,
    "hopeless": 10,
    "unreadable": 10,
    "refused": 5,
    "slow": 5,
    "very slow": 1,
}
_BURST: Final = 3
_WAIT_SECONDS_MAX: Final = 120


class ServiceWorkload(Workload):
    """The id of an order is its index in `kinds`. It is also in a header, which a dead letter keeps."""

    target_topics = (ORDERS, INVOICES, DEAD_LETTERS)

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self.kinds: list[str] = []
        self.copies: dict[str, ChildProcess] = {}
        self._admin = Admin(**cluster.connection("klamm"))
        self._pool = ThreadPoolExecutor(1)
        self._writer: Future[None] | None = None
        self._stopping = threading.Event()

    def start(self) -> None:
        self._admin.create_topics([NewTopic(topic, _PARTITIONS, 3) for topic in self.target_topics])
        for name in COPIES:
            self.start_copy(name)
        self._writer = self._pool.submit(self._write)
        self.await_progress()

    def finish(self) -> None:
        assert self._writer is not None
        self._stopping.set()
        self._writer.result()
        self.await_progress()
        for name in self.copies:
            self.stop_copy(name)

    def close(self) -> None:
        self._stopping.set()
        for copy in self.copies.values():
            copy.kill()
        self._pool.shutdown()
        self._admin.close()

    def start_copy(self, name: str) -> None:
        """Starts a copy, and waits until it has called `run`."""
        connection = json.dumps(self.cluster.connection("klamm"))
        command = [sys.executable, "-P", "-m", "campaigns.service.program", name, connection]
        self.report.counts["starts of copies"] += 1
        log = self.options.folder / f"{name}-{self.report.counts['starts of copies']}.log"
        self.copies[name] = ChildProcess(f"copy {log.stem}", command, log, self.cluster.client_environment)
        self.cluster.wait_until(
            lambda: "service_started" in log.read_text(), timeout_s=_WAIT_SECONDS_MAX, what=f"the start of {log.stem}"
        )

    def stop_copy(self, name: str) -> None:
        """Sends SIGTERM, after which the copy must exit with 0."""
        self.copies[name].popen.terminate()
        self.report.problems += self.copies[name].await_exit(time.monotonic() + _WAIT_SECONDS_MAX)
        self.copies[name].close_input()

    def await_progress(self) -> None:
        """Waits until the service has committed as many orders as exist now."""
        count = max(1, len(self.kinds))
        self.cluster.wait_until(
            lambda: self._count_committed() >= count, timeout_s=_WAIT_SECONDS_MAX, what=f"commits of {count} orders"
        )

    def _count_committed(self) -> int:
        try:
            return sum(committed.offset for committed in self._admin.list_consumer_group_offsets(GROUP).values())
        except KafkaError as error:
            if not error.retriable:
                raise
            return 0

    def _write(self) -> None:
        random = Random(self.options.seed)
        with Producer(**self.cluster.connection("klamm")) as producer:  # its end raises an error if a send has failed
            while not self._stopping.wait(self.options.pace_s):
                for kind in random.choices(list(_KIND_WEIGHTS), list(_KIND_WEIGHTS.values()), k=_BURST):
                    order = Order(id=len(self.kinds), kind=kind)
                    value = b"\xff{" if kind == "unreadable" else order.model_dump_json().encode()
                    producer.send(
                        ORDERS, value, key=b"%d" % random.randrange(_KEYS), headers=[("id", b"%d" % order.id)]
                    )
                    self.kinds.append(kind)
