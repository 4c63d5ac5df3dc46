"""Other users of a machine cannot read what nodes write: records, and what helps to guess passwords."""

import os
from pathlib import Path

import pytest
from klamm.node.process.file_system import RealFileSystem, write_file_atomically


@pytest.mark.hole("13-file-mode")
def test_files_and_folders_belong_to_the_user_of_the_node(tmp_path: Path) -> None:
    file_system, folder = RealFileSystem(), tmp_path / "data"
    before = os.umask(0)
    try:
        file_system.make_folder(str(folder))
        os.close(file_system.open(str(folder / "log"), create=True))
        write_file_atomically(file_system, str(folder / "checkpoint"), b"1")
        os.close(file_system.lock(str(folder / ".lock")))
    finally:
        os.umask(before)
    assert folder.stat().st_mode & 0o777 == 0o700
    assert {path.name: path.stat().st_mode & 0o777 for path in folder.iterdir()} == dict.fromkeys(
        ("log", "checkpoint", ".lock"), 0o600
    )
