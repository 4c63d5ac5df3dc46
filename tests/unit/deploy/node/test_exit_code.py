"""The exit code of a combined node whose broker cannot start; see also unit/broker/test_exit_code.py."""

import asyncio
from pathlib import Path

from harness.folder_state import folder_state
from klamm.deploy.node.__main__ import run_node
from klamm.deploy.node.config import CombinedConfig
from klamm.node.process.folder_owner import META_PROPERTIES


def test_a_damaged_log_folder_waits_for_a_human(tmp_path: Path) -> None:
    (tmp_path / META_PROPERTIES).write_text("")
    config = CombinedConfig.parse(
        f"node.id=1\nlog.dirs={tmp_path}\nmetadata.log.dir={tmp_path / 'metadata'}\n"
        "controller.quorum.voters=1@127.0.0.1:0\ncontroller.quorum.bootstrap.servers=127.0.0.1:1\nlisteners=GRPC://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n"
    )
    assert asyncio.run(run_node(config, new_quorum=True, log_dir_lost=False)) == 2


def test_a_node_with_the_folder_of_an_apache_kafka_makes_no_folder_for_its_controller_there(tmp_path: Path) -> None:
    """As with the server.properties of a Kafka that is running."""
    (tmp_path / META_PROPERTIES).write_text("#\n#Sun Dec 20 22:10:25 UTC 2026\ncluster.id=x\nnode.id=1\nversion=1\n")
    before = folder_state(tmp_path)
    config = CombinedConfig.parse(
        f"process.roles=broker,controller\nnode.id=1\nlog.dirs={tmp_path}\nlisteners=GRPC://127.0.0.1:0\n"
        "controller.quorum.voters=1@127.0.0.1:0\ncontroller.quorum.bootstrap.servers=127.0.0.1:1\n"
    )
    assert config.controller.metadata_log_dir == tmp_path / "metadata"
    assert asyncio.run(run_node(config, new_quorum=True, log_dir_lost=False)) == 2
    assert folder_state(tmp_path) == before


def test_a_node_makes_no_folder_for_its_controller_among_somebodys_files(tmp_path: Path) -> None:
    (tmp_path / "thesis.txt").write_text("mine")
    before = folder_state(tmp_path)
    config = CombinedConfig.parse(
        f"node.id=1\nlog.dirs={tmp_path}\nmetadata.log.dir={tmp_path / 'metadata'}\nlisteners=GRPC://127.0.0.1:0\n"
        "controller.quorum.voters=1@127.0.0.1:0\ncontroller.quorum.bootstrap.servers=127.0.0.1:1\n"
    )
    assert asyncio.run(run_node(config, new_quorum=True, log_dir_lost=False)) == 2
    assert folder_state(tmp_path) == before
