"""A controller in a container is formatted once, and never takes itself for new after it has lost its data."""

import asyncio
from pathlib import Path

import pytest
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.controller.config import ControllerConfig
from klamm.controller.first_users import read_users
from klamm.controller.raft.contract import DataFolderError
from klamm.controller.raft.quorum_folder import MARKER
from klamm.deploy.image.first_start import FirstStart

ONE = "1@127.0.0.1:1"
THREE = "1@127.0.0.1:1,2@127.0.0.1:2,3@127.0.0.1:3"  # nobody listens there, as when all nodes start at the same time


def is_formatted(folder: Path, voters: str, first_start: FirstStart, log_dir: Path | None = None) -> bool:
    """Whether the controller's folder is formatted after the preparation of a start."""
    config = ControllerConfig.parse(f"node.id=1\ncontroller.quorum.voters={voters}\nmetadata.log.dir={folder}")
    asyncio.run(first_start.format_if_new(config, [] if log_dir is None else [log_dir], config.monitoring))
    return (folder / MARKER).exists()


def test_a_single_controller_needs_no_confirmation(tmp_path: Path) -> None:
    assert is_formatted(tmp_path / "metadata", ONE, FirstStart(), tmp_path)


def test_a_single_controller_that_lost_its_data_beside_a_broker_with_data_is_not_new(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "meta.properties").touch()
    assert not is_formatted(tmp_path / "metadata", ONE, FirstStart(), tmp_path)
    assert "docs/operations/containers.md" in caplog.text


def test_one_of_several_controllers_is_new_only_if_configured(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert not is_formatted(tmp_path, THREE, FirstStart(new_quorum=False))
    assert "KLAMM_NEW_QUORUM=true" in caplog.text
    assert is_formatted(tmp_path, THREE, FirstStart(new_quorum=True))


def test_one_of_several_controllers_beside_a_broker_with_data_asks_nobody(tmp_path: Path) -> None:
    (tmp_path / "meta.properties").touch()
    assert not is_formatted(tmp_path / "metadata", THREE, FirstStart(), tmp_path)


def test_the_first_users_are_kept_for_the_new_cluster(tmp_path: Path) -> None:
    user = ScramCredential.of_password("admin", ScramMechanism.SCRAM_SHA_512, "secret", b"salt" * 4, 4096)
    assert is_formatted(tmp_path, ONE, FirstStart(users=lambda: [user]))
    assert [each.user for each in read_users(tmp_path)] == ["admin"]


def test_notes_on_another_volume_tell_a_first_start_from_lost_data(tmp_path: Path) -> None:
    notes = tmp_path / "notes"
    notes.mkdir()
    first_start = FirstStart(notes=notes)
    assert is_formatted(tmp_path / "data", THREE, first_start)
    assert is_formatted(tmp_path / "data", THREE, first_start), "the next start changes nothing"
    assert not is_formatted(tmp_path / "emptied", THREE, first_start)


def test_a_folder_that_was_formatted_without_notes_is_noted_later(tmp_path: Path) -> None:
    notes = tmp_path / "notes"
    notes.mkdir()
    assert is_formatted(tmp_path / "data", THREE, FirstStart(new_quorum=True))
    assert is_formatted(tmp_path / "data", THREE, FirstStart(notes=notes))
    assert not is_formatted(tmp_path / "emptied", THREE, FirstStart(notes=notes))


def test_a_volume_that_cannot_be_written_is_reported_with_the_user(tmp_path: Path) -> None:
    (tmp_path / "file").touch()  # root could write to any folder
    with pytest.raises(DataFolderError, match=r"a volume that user [0-9]+ may write to"):
        is_formatted(tmp_path / "file" / "metadata", ONE, FirstStart())
