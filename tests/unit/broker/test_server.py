"""How a broker stops: in which order, and when it may mark its logs as cleanly closed."""

import asyncio
import logging
import socket
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest
from klamm.broker.grpc_ports import GrpcPorts
from klamm.broker.log.errors import LogDirectoryError
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.readiness import Readiness
from klamm.broker.server import BrokerServer
from klamm.broker.settings.config import BrokerConfig
from klamm.node.process.memory_scale import MEMORY_SCALE
from klamm.node.process.standard_services import Health
from klamm.node.process.system_clock import SystemClock
from klamm.proto.errors import KafkaError, KafkaStorageError
from klamm.proto.identifiers import BrokerEpoch


class Recorder:
    """Stands in for any dependency of the broker, and records the calls on it."""

    broker_epoch = BrokerEpoch(7)
    is_registered = True

    def __init__(self, name: str, calls: list[str], on_call: Callable[[str], Awaitable[None]]) -> None:
        self._name = name
        self._calls = calls
        self._on_call = on_call

    def __getattr__(self, method: str) -> Callable[..., Any]:
        async def call(*_: object, **arguments: object) -> None:
            text = "".join(f" {key}={value}" for key, value in sorted(arguments.items()))
            self._calls.append(f"{self._name}.{method}{text}")
            await self._on_call(self._calls[-1])

        return call


async def stopped(
    tmp_path: Path,
    *,
    fails_in: str = "",
    hangs_in: str = "",
    until: str = "",
    serving: bool = True,
) -> tuple[BrokerServer, list[str]]:
    """Starts a broker and stops it. Returns the calls on its parts, in order.

    `hangs_in`: a call that ends only once the broker has logged a line with `until` in it.
    """
    path = tmp_path / "node.properties"
    path.write_text(f"node.id=1\nlog.dirs={tmp_path}\ncontroller.quorum.bootstrap.servers=127.0.0.1:9292\n")
    calls: list[str] = []

    server = BrokerServer(BrokerConfig.load(path))
    logged = asyncio.Event()
    handler = logging.Handler()
    handler.emit = lambda record: logged.set() if until in record.getMessage() else None  # type: ignore[method-assign]
    logging.getLogger("klamm.broker.server").addHandler(handler)

    async def on_call(call: str) -> None:
        if call == fails_in:
            server._fail(KafkaStorageError("the disk is gone"))
        if call == hangs_in:
            await asyncio.wait_for(logged.wait(), 10)

    components: Any = SimpleNamespace(
        stall_watch=SimpleNamespace(stop=lambda: None), jobs=SimpleNamespace(shutdown=lambda: None)
    )
    components.tiering = None
    names = "lifecycle transactions groups replica_manager service metadata metrics metadata_store share_manager"
    for name in (*names.split(), "forwarder", "movers", "controller"):
        setattr(components, name, Recorder(name, calls, on_call))
    for name in ("kafka", "grpc", "log_dirs"):
        setattr(server, f"_{name}", Recorder(name, calls, on_call))
    server._components = components
    server._grpc.health = Health(())
    if serving:
        server._readiness = Readiness(server._config, components, server._workers, SystemClock())
    server.request_stop()
    try:
        await server.wait_for_stop()
        await server.stop()
    finally:
        logging.getLogger("klamm.broker.server").removeHandler(handler)
    return server, calls


async def test_brokers_may_have_a_port_for_each_other_without_certificates(tmp_path: Path) -> None:
    path = tmp_path / "node.properties"
    path.write_text(
        f"node.id=1\nlog.dirs={tmp_path}\ncontroller.quorum.bootstrap.servers=127.0.0.1:9292\n"
        "listeners=GRPC://127.0.0.1:9192,NODES://127.0.0.1:0\n"
    )

    ports = GrpcPorts(BrokerConfig.load(path))
    assert ports._bind_for_nodes() is not None
    assert ports.nodes_port not in (0, 9192)
    await ports.stop(0)


@pytest.mark.parametrize(
    ("buffer_bytes", "memory_factor", "window_kib"),
    [
        (-1, 1.0, 1024),
        (102_400, 1.0, 1024),
        (8 << 20, 1.0, 8192),
        (1 << 30, 1.0, 16384),
        (102_400, 1 / 8, 96),
        (8 << 20, 1 / 8, 768),
    ],
)
def test_the_receive_buffer_raises_the_window_for_clients_as_far_as_memory_allows(
    buffer_bytes: int, memory_factor: float, window_kib: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "node.properties"
    path.write_text(
        f"node.id=1\nlog.dirs={tmp_path}\ncontroller.quorum.bootstrap.servers=127.0.0.1:9292\n"
        f"listeners=GRPC://127.0.0.1:9192\nsocket.receive.buffer.bytes={buffer_bytes}\n"
    )
    config = BrokerConfig.load(path)
    (listener,) = config.grpc_listeners
    broker_server = MagicMock()
    monkeypatch.setattr(MEMORY_SCALE, "factor", memory_factor)
    monkeypatch.setattr("klamm.broker.grpc_ports.broker_server", broker_server)
    components = MagicMock(grpc_services={listener.name: MagicMock()})
    components.service.memory.limits_arrivals = MEMORY_SCALE.is_reduced
    GrpcPorts(config)._bind_for_clients(listener, components, None)
    assert broker_server.call_args.kwargs["window_bytes"] == window_kib * 1024


@pytest.mark.rules("26")
async def test_leaderships_are_handed_over_first_and_the_clean_marker_comes_last(tmp_path: Path) -> None:
    server, calls = await stopped(tmp_path)
    assert calls[:2] == ["movers.stop finishes_steps=True", "lifecycle.controlled_shutdown"]
    assert calls[-2:] == ["log_dirs.shutdown broker_epoch=7 clean=True", "controller.close"]
    assert server.failure is None


@pytest.mark.rules("26")
async def test_the_kafka_listener_closes_after_waiting_requests_were_answered(tmp_path: Path) -> None:
    _, calls = await stopped(tmp_path)
    stop = calls.index("kafka.stop")
    assert calls.index("lifecycle.controlled_shutdown") < calls.index("groups.shutdown") < stop
    assert calls.index("replica_manager.shutdown") < stop < calls.index("log_dirs.shutdown broker_epoch=7 clean=True")


@pytest.mark.rules("26")
async def test_streams_end_after_waiting_requests_were_answered(tmp_path: Path) -> None:
    """Streams end before the server stops: it would give open streams all the time that is allowed."""
    _, calls = await stopped(tmp_path)
    assert calls.index("replica_manager.shutdown") < calls.index("service.shutdown") < calls.index("grpc.stop")


async def test_no_metadata_comes_once_the_replicas_have_stopped(tmp_path: Path) -> None:
    """New metadata would start fetchers that nobody stops. They would write to logs that are being closed as clean."""
    _, calls = await stopped(tmp_path)
    assert calls.index("metadata.stop") < calls.index("replica_manager.shutdown")


async def test_members_are_sent_elsewhere_before_the_replicas_stop(tmp_path: Path) -> None:
    _, calls = await stopped(tmp_path)
    order = [
        "lifecycle.controlled_shutdown",
        "transactions.shutdown",
        "groups.shutdown",
        "replica_manager.shutdown",
    ]
    assert [call for call in calls if call in order] == order


async def test_a_stop_that_hangs_says_where(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An operator whose broker does not stop kills it in the end, and then has only its log."""
    monkeypatch.setattr("klamm.broker.server.SLOW_STEP_SECONDS", 0.001)
    text = "broker_stop_waits step=replicas waited_s=0.001"
    await stopped(tmp_path, hangs_in="replica_manager.shutdown", until=text)
    assert text in caplog.messages


@pytest.mark.rules("19")
@pytest.mark.parametrize("call", ["lifecycle.controlled_shutdown", "replica_manager.shutdown", "grpc.stop"])
async def test_a_broker_that_fails_while_it_stops_was_not_stopped_cleanly(tmp_path: Path, call: str) -> None:
    server, calls = await stopped(tmp_path, fails_in=call)
    assert "log_dirs.shutdown broker_epoch=None clean=False" in calls
    assert isinstance(server.failure, KafkaStorageError)


@pytest.mark.job("slow")
@pytest.mark.parametrize("port_in_use", [True, False])
async def test_a_start_that_ends_before_the_registration_keeps_the_last_stop_clean(
    tmp_path: Path, port_in_use: bool
) -> None:
    """If a port is taken, or no controller answers, the log stays as it was. After an unclean stop the next start would
    recover all of it, and the broker would no longer be an eligible leader."""
    path = tmp_path / "node.properties"
    path.write_text(
        f"node.id=1\nlog.dirs={tmp_path / 'log'}\ncontroller.quorum.bootstrap.servers=127.0.0.1:1\n"
        "listeners=GRPC://127.0.0.1:0\n"
    )
    config = BrokerConfig.load(path)

    def opened() -> LogManager:
        return LogManager.open(config.log_dirs[0], node_id=config.node_id, clock=SystemClock())

    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        if port_in_use:
            path.write_text(path.read_text().replace("127.0.0.1:0", f"127.0.0.1:{taken.getsockname()[1]}"))
            config = BrokerConfig.load(path)
        await opened().shutdown(clean=True, broker_epoch=BrokerEpoch(42))
        server = BrokerServer(config)
        if port_in_use:
            with pytest.raises(KafkaError, match="port is in use"):
                await server.start()
        else:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.3):
                    await server.start()
        await server.stop()
        manager = opened()
        assert manager.previous_broker_epoch == 42
        await manager.shutdown(clean=False)


@pytest.mark.rules("19")
async def test_a_start_that_ends_after_the_registration_does_not(tmp_path: Path) -> None:
    _, calls = await stopped(tmp_path, serving=False)
    assert "lifecycle.controlled_shutdown" not in calls
    assert "log_dirs.shutdown broker_epoch=None clean=False" in calls


def a_broker(folder: Path) -> BrokerServer:
    path = folder / "node.properties"
    text = f"node.id=1\nlog.dirs={folder}/data\nlisteners=GRPC://127.0.0.1:0\n"
    path.write_text(f"{text}controller.quorum.bootstrap.servers=127.0.0.1:1\n")
    return BrokerServer(BrokerConfig.load(path))


async def test_a_broker_that_is_stopped_before_its_start_does_not_begin(tmp_path: Path) -> None:
    server = a_broker(tmp_path)
    server.request_stop()
    assert await server.start_or_stop() is None
    await server.stop()
    assert not (tmp_path / "data").exists()


async def test_a_start_that_fails_while_it_is_cancelled_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = a_broker(tmp_path)
    loop = asyncio.get_running_loop()
    cancelled = threading.Event()

    def fails(*_: object, **__: object) -> None:
        loop.call_soon_threadsafe(server.request_stop)
        loop.call_soon_threadsafe(loop.call_later, 0.01, cancelled.set)
        assert cancelled.wait(10)
        raise LogDirectoryError("the disk is gone")

    monkeypatch.setattr(LogManager, "open", fails)
    with pytest.raises(LogDirectoryError, match="gone"):
        await server.start_or_stop()
    await server.stop()
