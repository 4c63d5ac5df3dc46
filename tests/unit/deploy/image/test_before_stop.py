"""The preStop hook waits only while its node is needed, and some other node is going to stay."""

import asyncio
import socket
from collections.abc import Iterator
from unittest.mock import AsyncMock, Mock

import pytest
from harness.free_ports import free_range
from klamm.deploy.image import before_stop
from klamm.node.monitoring.http_listener import HttpListener
from klamm.node.monitoring.metrics import Family, gauge
from klamm.node.settings.node_config import Address

OWN_ADDRESS = "127.0.0.1"
NEEDED_POLLS = 3
METRICS = (*before_stop.NEEDED_METRICS, *before_stop.RECOVERY_METRICS)


class Process:
    """Serves the metrics that the hook reads. They are 0, except for the one in `raised`."""

    def __init__(self) -> None:
        self.raised: str | None = None

    def metrics(self) -> Iterator[Family]:
        for name in METRICS:
            yield gauge(name, "A reason to wait.", int(name == self.raised))

    def not_ready(self) -> str | None:
        return None


class Pod:
    """A node with a second worker, which gives its hook a reason to wait during the first few polls."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._monkeypatch = monkeypatch
        self.processes = [Process(), Process()]
        self.processes[0].raised = METRICS[0]
        self.polls = 0
        self.dns = Mock(return_value=[OWN_ADDRESS])
        self.hook_port = 0  # nobody finds the hook there, so the node stands in for another one that stays
        self.is_running = True

    def _begin_poll(self) -> list[str]:
        self.polls += 1
        if self.polls > NEEDED_POLLS:
            for process in self.processes:
                process.raised = None
        return list(self.dns())

    async def run_hook(self, timeout_s: float = 60) -> list[str]:
        """Returns the events that the hook has logged."""
        listeners = [HttpListener(process) for process in self.processes]
        first_port = free_range(len(listeners) + 1)
        for port, listener in enumerate(listeners, first_port):
            await listener.start(Address(OWN_ADDRESS, port))
        self._monkeypatch.setattr(before_stop, "NODE_PORT", first_port if self.is_running else 1)
        self._monkeypatch.setattr(before_stop, "HOOK_PORT", self.hook_port)
        self._monkeypatch.setattr(before_stop, "_POLL_S", 0)
        self._monkeypatch.setattr(before_stop, "_pod_addresses", self._begin_poll)
        lines: list[str] = []
        await before_stop.wait_while_needed(timeout_s, lines.append)
        for listener in listeners:
            await listener.stop()
        return [line.split()[0] for line in lines]


@pytest.fixture
def pod(monkeypatch: pytest.MonkeyPatch) -> Pod:
    return Pod(monkeypatch)


@pytest.mark.parametrize("metric", METRICS)
def test_it_waits_until_the_node_is_no_longer_needed(pod: Pod, metric: str) -> None:
    pod.processes[0].raised = metric
    assert asyncio.run(pod.run_hook()) == ["stop_delayed"]
    assert pod.polls == NEEDED_POLLS + 1


def test_it_waits_for_the_repairs_of_a_worker(pod: Pod) -> None:
    pod.processes[0].raised = None
    pod.processes[1].raised = "klamm_replicas_under_repair"
    assert asyncio.run(pod.run_hook()) == ["stop_delayed"]


def test_it_gives_up_when_the_time_is_over(pod: Pod, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(before_stop, "_must_wait", AsyncMock(return_value=True))
    assert asyncio.run(pod.run_hook(timeout_s=0)) == ["stop_delayed", "stop_delay_expired"]


def test_a_node_that_does_not_answer_is_not_needed(pod: Pod) -> None:
    pod.is_running = False
    assert asyncio.run(pod.run_hook()) == []


def test_it_does_not_wait_if_all_pods_are_stopping(pod: Pod) -> None:
    with socket.create_server(("", 0)) as free:
        pod.hook_port = free.getsockname()[1]
    assert asyncio.run(pod.run_hook()) == []


@pytest.mark.parametrize(("error", "events"), [(socket.EAI_NONAME, []), (socket.EAI_AGAIN, ["stop_delayed"])])
def test_a_deleted_service_ends_the_wait_but_a_failure_of_dns_does_not(pod: Pod, error: int, events: list[str]) -> None:
    pod.dns.side_effect = socket.gaierror(error, "no address")
    assert asyncio.run(pod.run_hook()) == events
