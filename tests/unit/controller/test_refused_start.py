"""A controller that cannot or must not start in its data folder changes nothing there."""

import asyncio
import socket
from pathlib import Path

import pytest
from harness.folder_state import folder_state
from klamm.controller.config import ControllerConfig
from klamm.controller.format import main as format_command
from klamm.controller.raft.contract import DataFolderError
from klamm.controller.server import ControllerServer, PortError
from klamm.node.process.system_clock import SystemClock

KAFKA = "#\n#Sun Dec 20 22:10:25 UTC 2026\ncluster.id=2yzt6ZzrTWqJMcXHTbpsOg\nnode.id=1\nversion=1\n"


@pytest.fixture(params=["Apache Kafka", "Klamm broker", "somebody"])
def foreign(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A folder with other data than a controller's."""
    folder = tmp_path / "foreign"
    (folder / "__cluster_metadata-0").mkdir(parents=True)
    (folder / "__cluster_metadata-0" / "quorum-state").write_text("{}")
    if request.param != "somebody":
        (folder / "meta.properties").write_text(KAFKA if request.param == "Apache Kafka" else "# Klamm\nversion=1\n")
    return folder


async def start(folder: Path, *, port: int = 0, new_quorum: bool = True) -> None:
    """Starts and stops the only controller of a quorum."""
    text = f"node.id=1\ncontroller.quorum.voters=1@127.0.0.1:{port}\nmetadata.log.dir={folder}\n"
    server = ControllerServer(ControllerConfig.parse(text), SystemClock(), lambda _: None, new_quorum=new_quorum)
    try:
        await server.start()
    finally:
        await server.stop()


@pytest.mark.parametrize("new_quorum", [True, False])
async def test_a_start_in_the_folder_of_another_program(foreign: Path, new_quorum: bool) -> None:
    before = folder_state(foreign)
    with pytest.raises(
        DataFolderError, match=r"Klamm has changed nothing there; set metadata\.log\.dir to a new directory"
    ):
        await start(foreign, new_quorum=new_quorum)
    assert folder_state(foreign) == before


@pytest.mark.parametrize("command", [["new"], ["readmit"], ["readmit", "--set-aside"]])
def test_formatting_the_folder_of_another_program(
    foreign: Path, command: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    before = folder_state(foreign)
    assert format_command([*command, "--data-folder", str(foreign), "--quorum-id", "q"]) == 1
    assert "Klamm has changed nothing there" in capsys.readouterr().err
    assert folder_state(foreign) == before


@pytest.mark.job("slow")
async def test_a_port_in_use(tmp_path: Path) -> None:
    await start(tmp_path / "used")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for folder in (tmp_path / "used", tmp_path / "new"):
            before = folder_state(tmp_path)
            with pytest.raises(PortError, match="the port is in use"):
                await start(folder, port=taken.getsockname()[1])
            assert folder_state(tmp_path) == before


async def test_a_folder_that_is_not_formatted(tmp_path: Path) -> None:
    await start(tmp_path / "missing", new_quorum=False)
    assert await asyncio.to_thread(lambda: list(tmp_path.iterdir())) == []
