"""`klamm restore URL` refuses wrong options, and the image runs the same commands as everybody else."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from harness.folder_contents import contents_of
from harness.klamm_command import run_klamm
from klamm.broker.bucket.round_objects import RESTORED_FROM, RestorePointName, encode
from klamm.cluster.features import FIRST_METADATA_VERSION, METADATA_VERSION
from klamm.cluster.records import cluster_record
from klamm.proto.rounds_pb2 import RestorePlan, Round


@pytest.mark.parametrize("option", ["--at", "--broker"])
def test_a_wrong_value_is_named_and_leaves_no_cluster(option: str, tmp_path: Path) -> None:
    refused = run_klamm("restore", (tmp_path / "bucket").as_uri(), option, "nonsense", folder=tmp_path, is_known=True)
    assert refused.returncode == 2
    assert option in refused.stderr
    assert not list(tmp_path.rglob("*.properties"))


@pytest.mark.parametrize("option", ["--check", "--rehearse"])
def test_what_only_reads_the_bucket_cannot_take_over(option: str, tmp_path: Path) -> None:
    refused = run_klamm("restore", tmp_path.as_uri(), option, "--take-over", folder=tmp_path, is_known=True)
    assert refused.returncode == 2
    assert option in refused.stderr


def test_a_wrong_url_is_not_blamed_on_an_option_of_another_command(tmp_path: Path) -> None:
    refused = run_klamm("restore", "ftp://host/bucket", folder=tmp_path, is_known=True)
    assert refused.returncode == 2
    assert "s3://" in refused.stderr
    assert "--bucket" not in refused.stderr


def test_a_mistyped_folder_is_named_and_not_created(tmp_path: Path) -> None:
    mistyped = tmp_path / "bukcet"
    refused = run_klamm("restore", mistyped.as_uri(), folder=tmp_path, is_known=True)
    assert refused.returncode == 1
    assert "bukcet" in refused.stderr
    assert not mistyped.exists()


@pytest.mark.parametrize("level", [FIRST_METADATA_VERSION - 1, METADATA_VERSION + 1], ids=["earlier", "later"])
@pytest.mark.parametrize("option", ["--take-over", "--check", "--rehearse", "--take-over-for=second"])
def test_a_bucket_of_an_unknown_level_is_refused_and_left_as_it_is(option: str, level: int, tmp_path: Path) -> None:
    bucket = tmp_path / "bucket"
    record = cluster_record("second", secret=b"s" * 32, metadata_version=level)
    state = Round(number=1, time_ms=1, records=[record])
    restore_point_path = bucket / RestorePointName("second", state.number, state.time_ms, is_full=True).key
    restore_point_path.parent.mkdir(parents=True)
    restore_point_path.write_bytes(encode(state))
    plan = RestorePlan(round=state, cluster_id="second", old_cluster_id="first")
    (bucket / f"second/{RESTORED_FROM}first").write_bytes(encode(plan))
    before = contents_of(bucket)

    refused = run_klamm("restore", bucket.as_uri(), option, folder=tmp_path, is_known=True)

    assert refused.returncode == 1
    assert "another version" in refused.stderr
    assert contents_of(bucket) == before


def test_a_chosen_port_that_is_taken_is_not_replaced_by_another(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        option = f"--kafka-port={taken.getsockname()[1]}"
        refused = run_klamm("restore", tmp_path.as_uri(), option, folder=tmp_path, is_known=True)
    assert refused.returncode == 1
    assert "--kafka-port" in refused.stderr


@pytest.mark.parametrize("command", ["recover", "restore"])
def test_the_image_runs_the_command_on_its_own_node(command: str, tmp_path: Path) -> None:
    url = tmp_path.as_uri()
    variables = {
        "KAFKA_LOG_DIRS": str(tmp_path / "data"),
        "KAFKA_REMOTE_LOG_STORAGE_URL": url,
        "KLAMM_BOOTSTRAP_SERVERS": "localhost:9192",  # as in the Dockerfile
        "KLAMM_RUN_FOLDER": str(tmp_path / "run"),
    }
    options = [url, "--list"] if command == "restore" else ["--save-report", "-"]
    program = [sys.executable, "-P", "-m", "klamm.deploy.image", command, *options]
    done = subprocess.run(program, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
