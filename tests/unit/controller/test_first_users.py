"""`--add-scram` (KIP-900): what it takes and refuses, and that a new cluster begins with these users."""

from pathlib import Path

import pytest
from harness.metadata_cluster import CLUSTER_ID, MetadataCluster
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.controller.first_users import read_users
from klamm.controller.format import main
from klamm.controller.raft.contract import DataFolderError
from klamm.controller.raft.quorum_folder import FIRST_USERS, format_new
from klamm.proto import command_pb2 as pb

SECRET = bytes(range(32))


def format_folder(folder: Path, *users: str) -> int:
    return main(["new", "--data-folder", str(folder), "--quorum-id", "q", *(f"--add-scram={user}" for user in users)])


def test_a_formatted_folder_has_the_users_but_not_their_passwords(tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("correct horse\n")
    folder = tmp_path / "data"
    user = f"[name=ann,password-file={password}]"
    assert format_folder(folder, f"SCRAM-SHA-512={user}", f"SCRAM-SHA-256={user[:-1]},iterations=8192]") == 0
    found = read_users(folder)
    assert [(each.user, each.mechanism, each.iterations) for each in found] == [
        ("ann", ScramMechanism.SCRAM_SHA_512, 4096),
        ("ann", ScramMechanism.SCRAM_SHA_256, 8192),
    ]
    assert found[0] == ScramCredential.of_password("ann", found[0].mechanism, "correct horse", found[0].salt)
    assert b"correct" not in (folder / FIRST_USERS).read_bytes()


@pytest.mark.parametrize(
    ("user", "reason"),
    [
        ("ann", "must have the form"),
        ("SCRAM-MD5=[name=ann]", "SCRAM-SHA-256"),
        ("SCRAM-SHA-512=[password-file=/dev/null]", "must have the form"),
        ("SCRAM-SHA-512=[name=ann,password=secret]", "everybody on this machine"),
        ("SCRAM-SHA-512=[name=ann,password-file=/dev/null]", "needs a line"),
        ("SCRAM-SHA-512=[name=ann,password-file=/missing]", "No such file"),
    ],
)
def test_a_wrong_user_is_refused_before_anything_is_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], user: str, reason: str
) -> None:
    with pytest.raises(SystemExit) as end:
        format_folder(tmp_path / "data", user)
    assert end.value.code == 2 and reason in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


def test_users_of_an_interrupted_attempt_are_forgotten_and_damage_is_noticed(tmp_path: Path) -> None:
    (tmp_path / FIRST_USERS).write_bytes(b"users=abc\n")
    with pytest.raises(DataFolderError):
        read_users(tmp_path)
    format_new(tmp_path, "q")
    assert read_users(tmp_path) == ()


def test_only_the_first_controller_of_a_cluster_adds_its_first_users() -> None:
    cluster = MetadataCluster()

    def become(epoch: int, user: str) -> None:
        credential = ScramCredential.of_password(user, ScramMechanism.SCRAM_SHA_512, "secret", b"salt")
        command = pb.BecomeControllerCommand(
            controller_id=1,
            controller_epoch=epoch,
            proposed_cluster_id=CLUSTER_ID,
            first_users=[credential.to_message()],
            proposed_secret=SECRET,
        )
        assert not cluster.run(become_controller=command).response.error_code

    become(1, "ann")
    become(2, "bob")
    assert [user for user, _ in cluster.image.scram_credentials] == ["ann"]
    assert (cluster.image.cluster_id, cluster.image.secret) == (CLUSTER_ID, SECRET)
