"""The exit code of a broker that cannot start: after 1 systemd starts it again, 2 needs an operator."""

import asyncio
import os
from pathlib import Path
from uuid import UUID

import pytest
from klamm.broker.__main__ import run
from klamm.broker.log.folder.meta_properties import MetaProperties
from klamm.broker.settings.config import BrokerConfig
from klamm.node.process.file_system import RealFileSystem
from klamm.node.process.folder_owner import LOCK, META_PROPERTIES
from klamm.proto.identifiers import BrokerId


def exit_code(folder: Path) -> int:
    """The exit code of broker 1 with this log folder."""
    properties = {"node.id": "1", "log.dirs": str(folder), "listeners": "GRPC://127.0.0.1:0"}
    config = BrokerConfig.from_properties({**properties, "controller.quorum.bootstrap.servers": "127.0.0.1:1"})
    return asyncio.run(run(config, log_dir_lost=False))


@pytest.mark.parametrize("content", ["", MetaProperties(BrokerId(7), UUID(int=1)).encode()], ids=["empty", "other"])
def test_a_log_folder_that_is_damaged_or_another_brokers_waits_for_a_human(tmp_path: Path, content: str) -> None:
    (tmp_path / META_PROPERTIES).write_text(content)
    assert exit_code(tmp_path) == 2


def test_a_log_folder_that_cannot_be_had_now_may_be_had_later(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert exit_code(tmp_path / "file" / "data") == 1
    (tmp_path / "file").rename(tmp_path / META_PROPERTIES)
    (tmp_path / META_PROPERTIES).write_text(MetaProperties(BrokerId(1), UUID(int=1)).encode())
    lock = RealFileSystem().lock(str(tmp_path / LOCK))
    assert exit_code(tmp_path) == 1
    os.close(lock)
