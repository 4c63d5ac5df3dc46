"""A pod starts a new cluster by itself, but never takes the loss of all volumes for a first start."""

import asyncio
import tempfile
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import cast

import pytest
from harness.stored_object import StoredObject
from klamm.controller import first_start
from klamm.controller.config import ControllerConfig
from klamm.controller.raft.quorum_folder import MARKER
from klamm.deploy.image import sidecar_client
from klamm.deploy.image.first_start import FirstStart
from klamm.deploy.image.kubernetes_api import KubernetesObject
from klamm.deploy.image.sidecar import BEFORE_FORMATTING, BEFORE_VOTING, GO_AHEAD, QuorumRecord, SidecarServer
from klamm.deploy.machine.ports import PortReservation


def record_of(config_map: StoredObject, pod: str, controller_count: int = 3) -> QuorumRecord:
    return QuorumRecord(cast(KubernetesObject, config_map), pod, controller_count)


@pytest.fixture
def config_map() -> StoredObject:
    return StoredObject()


@pytest.fixture
def socket(config_map: StoredObject, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The socket of a single node's running sidecar. `tmp_path` can be too long for it."""
    monkeypatch.setattr(first_start, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(sidecar_client, "_PAUSE_S", 0)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "socket")
        with SidecarServer(path, record_of(config_map, "events-0", 1)) as server:
            thread = threading.Thread(target=server.serve_forever, args=(0.01,))
            thread.start()
            yield path
            server.shutdown()
            thread.join()


async def start(volume: Path, socket: Path) -> None:
    with closing(PortReservation()) as own:
        config = ControllerConfig.parse(
            f"node.id=0\ncontroller.quorum.voters=0@127.0.0.1:{own.port}\n"
            f"metadata.log.dir={volume}/metadata\nhttp.listener=none"
        )
        await FirstStart(sidecar=socket).format_if_new(config, [volume], config.monitoring)


def test_a_node_without_its_volume_waits_until_the_record_is_deleted(
    config_map: StoredObject, socket: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def lose_the_volume() -> None:
        await start(tmp_path / "first", socket)
        await start(tmp_path / "first", socket)
        starting = asyncio.create_task(start(tmp_path / "empty", socket))
        while "kubectl delete configmap events-formed" not in caplog.text:
            assert not starting.done()
            await asyncio.sleep(0.001)
        assert not (tmp_path / "empty").exists()
        config_map.data.clear()
        await starting

    asyncio.run(lose_the_volume())
    assert (tmp_path / "empty" / "metadata" / MARKER).exists()
    assert "events-0" in config_map.data, "the new cluster is guarded too"


def test_a_controller_beside_a_broker_with_data_is_not_new_even_without_a_record(socket: Path, tmp_path: Path) -> None:
    (tmp_path / "meta.properties").touch()
    asyncio.run(start(tmp_path, socket))
    assert not (tmp_path / "metadata").exists()


def test_the_record_of_one_controller_does_not_stop_the_first_start_of_another(config_map: StoredObject) -> None:
    assert record_of(config_map, "events-0").respond(BEFORE_VOTING) == GO_AHEAD
    assert record_of(config_map, "events-0").respond(BEFORE_FORMATTING) != GO_AHEAD
    assert record_of(config_map, "events-1").respond(BEFORE_FORMATTING) == GO_AHEAD


@pytest.mark.parametrize("step", [BEFORE_FORMATTING, BEFORE_VOTING])
def test_additional_controllers_cannot_start_a_cluster_of_their_own(config_map: StoredObject, step: str) -> None:
    assert record_of(config_map, "events-0", 1).respond(BEFORE_VOTING) == GO_AHEAD
    assert record_of(config_map, "events-1", 3).respond(step) != GO_AHEAD


def test_without_the_api_server_only_a_recorded_controller_starts(config_map: StoredObject) -> None:
    recorded = record_of(config_map, "events-0")
    recorded.respond(BEFORE_VOTING)
    config_map.is_reachable = False
    assert recorded.respond(BEFORE_VOTING) == GO_AHEAD
    assert record_of(config_map, "events-1").respond(BEFORE_FORMATTING) != GO_AHEAD
    assert record_of(config_map, "events-1").respond(BEFORE_VOTING) != GO_AHEAD
