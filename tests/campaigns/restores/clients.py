"""Runs the campaign's programs as a supervisor would, and leads them to the cluster that is the primary.

Their bootstrap addresses never change. They are relays, which stand for names in DNS.
"""

import json
import signal
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from klamm.client import KafkaError, TopicPartition
from klamm.client.structs import LATEST
from klamm.testing.relay import Relay

from campaigns.child_process import ChildProcess
from campaigns.restores.history import Ack, Place
from campaigns.restores.programs import JOBS, ORDERS, PROGRAMS, QUEUE, SERVICE_GROUP, WRITERS, Setup, now
from campaigns.restores.sites import PARTITIONS, Site, wait_until
from campaigns.workload import say

_RESTARTS_MAX: Final = 2
"""How often a program may fail after one event. More would mean that a restart does not help."""


class Clients:
    """All programs of `programs.py`. Set `primary` to send their new connections to another site."""

    def __init__(self, primary: Site, folder: Path, environment: Mapping[str, str]) -> None:
        self.primary = primary
        self.restarts = Counter[str]()
        self._folder = folder
        self._environment = environment
        self._relays = (
            Relay(lambda: [broker.port for broker in self.primary.cluster.layout.brokers]),
            Relay(lambda: [broker.kafka_port or 0 for broker in self.primary.cluster.layout.brokers]),
            Relay(lambda: [registry.port for registry in self.primary.cluster.layout.registries]),
        )
        grpc, kafka, registry = (relay.address for relay in self._relays)
        self.setup = Setup(
            klamm=primary.cluster.client_settings("klamm") | {"bootstrap_servers": grpc},
            confluent=primary.cluster.client_settings("confluent-kafka") | {"bootstrap.servers": kafka},
            registry_url=f"https://{registry}",
            lake=str(folder / "lake"),
        )
        self._running = {name: self._start(name) for name in PROGRAMS}

    def close(self) -> None:
        for program in self._running.values():
            program.kill()
        for relay in self._relays:
            relay.close()

    def acks(self, name: str) -> dict[int, Ack]:
        """Returns the acknowledged writes of all starts of a program, by id."""
        acks = {}
        for line in (self._folder / f"{name}.journal").read_text().split("\n")[:-1]:
            write_id, acked_at, *place = map(int, line.split())
            acks[write_id] = Ack(acked_at, Place(*place) if place else None)
        return acks

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Pauses all programs. The cluster sees them leave, but they keep their positions, ids and caches."""
        for program in self._running.values():
            program.popen.send_signal(signal.SIGSTOP)
        yield
        for program in self._running.values():
            program.popen.send_signal(signal.SIGCONT)

    def await_progress(self) -> None:
        """Waits until each program has dealt with a record that is written from now on."""
        since = now()
        for name in (*WRITERS, "worker"):
            self._await_ack(name, since)
        self._await_readers_of_orders()

    def finish(self) -> None:
        """Ends the writers, and waits until the readers claim to have done everything."""
        for name in WRITERS:
            writer = self._running.pop(name)
            writer.close_input()
            assert writer.popen.wait(60) == 0, f"{name} has failed; see {writer.errors}"
        self._await_readers_of_orders()
        self._supervise_until(self._is_queue_empty, "the end of the queue")

    def _await_ack(self, name: str, since: int) -> None:
        self._supervise_until(lambda: max(self.acks(name), default=0) > since, f"a new write of {name}")

    def _await_readers_of_orders(self) -> None:
        admin = self.primary.admin
        ends = admin.list_offsets({TopicPartition(ORDERS, number): LATEST for number in range(PARTITIONS)})

        def has_caught_up(prefix: str) -> bool:
            groups = [group.group_id for group in admin.list_consumer_groups() if group.group_id.startswith(prefix)]
            offsets = admin.list_consumer_group_offsets(groups[0]) if groups else {}
            return all(end and name in offsets and offsets[name].offset >= end.offset for name, end in ends.items())

        self._supervise_until(lambda: has_caught_up(SERVICE_GROUP), "the service to catch up")
        self._supervise_until(lambda: has_caught_up("klamm-sink-"), "the sink to catch up")

    def _is_queue_empty(self) -> bool:
        admin = self.primary.admin
        if admin.count_scheduled([JOBS]) != 0:
            return False
        return [progress.lag for progress in admin.list_share_group_offsets(QUEUE).values()] == [0] * PARTITIONS

    def _supervise_until(self, condition: Callable[[], bool], what: str) -> None:
        earlier = self.restarts.copy()

        def is_reached() -> bool:
            for name, program in self._running.items():
                if program.running_pid() is None:
                    assert self.restarts[name] - earlier[name] < _RESTARTS_MAX, f"{name} keeps failing"
                    self._restart(program)
            try:
                return condition()
            except KafkaError as error:
                if not error.retriable:
                    raise
                return False

        wait_until(is_reached, what)

    def _restart(self, program: ChildProcess) -> None:
        assert program.popen.returncode == 1, f"{program.name} has ended without an exception; see {program.errors}"
        errors = [line for line in program.error_lines() if line.partition(":")[0].endswith(("Error", "Exception"))]
        say(f"  restarting {program.name} after {errors[-1]}")
        program.close_input()
        self.restarts[program.name] += 1
        self._running[program.name] = self._start(program.name)

    def _start(self, name: str) -> ChildProcess:
        command = [sys.executable, "-P", "-m", "campaigns.restores.programs", name, json.dumps(self.setup)]
        with (self._folder / f"{name}.journal").open("ab") as journal:
            return ChildProcess(name, command, self._folder / f"{name}.log", self._environment, stdout=journal)
