"""The samples of docs/use/grpc.md, with grpcurl and with Node.js."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import IO, Any
from uuid import uuid4

import pytest
from harness.grpc_tools import grpcurl_folder, node_project
from harness.repository import ROOT
from harness.samples import run_shell, sample, samples_of
from klamm.deploy.local import LocalCluster

ADDRESS = "127.0.0.1:9192"


@pytest.fixture
def name() -> str:
    return f"greetings-{uuid4().hex[:8]}"


def first_broker(cluster: LocalCluster) -> str:
    return cluster.bootstrap_servers.split(",")[0]


def with_grpcurl(commands: str) -> str:
    return f'PATH="{grpcurl_folder()}{os.pathsep}$PATH"\n{commands}'


def next_message(output: IO[str]) -> Any:
    lines = []
    for line in output:
        lines.append(line)
        if line == "}\n":
            break
    return json.loads("".join(lines))


def test_grpcurl(plain_cluster: LocalCluster, name: str, tmp_path: Path) -> None:
    address = {ADDRESS: first_broker(plain_cluster)}
    publish = with_grpcurl(sample("grpc-publish", address | {"greetings": name}))
    assert json.loads(run_shell(publish, tmp_path)) == {"records": [{}]}
    read = json.loads(run_shell(with_grpcurl(sample("grpc-read", address | {"greetings": name})), tmp_path))
    assert ([each["value"] for each in read["records"]], read["next_offset"]) == (["aGVsbG8="], "1")

    command = ["bash", "-c", with_grpcurl(sample("grpc-jobs", address))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as stream:
        assert stream.stdin is not None and stream.stdout is not None
        stream.stdin.write(sample("grpc-subscribe", {"greetings": name, "greeters": name}))
        assert "joined" in next_message(stream.stdout)
        (job,) = next_message(stream.stdout)["jobs"]
        assert (job["id"], job["record"]["value"]) == ("1", "aGVsbG8=")
        assert "offset" not in job["record"]  # Protobuf's JSON leaves out a 0
        stream.stdin.write(sample("grpc-accept"))
        stream.stdin.close()
        assert next_message(stream.stdout) == {"results": [{"job_id": "1", "outcome": "ACCEPT"}]}
    assert stream.returncode == 0


def test_generated_stubs(plain_cluster: LocalCluster, name: str, tmp_path: Path) -> None:
    installed = node_project(sample("grpc-node-install"))
    shutil.copy(installed / "package.json", tmp_path)
    (tmp_path / "node_modules").symlink_to(installed / "node_modules")
    program = sample("grpc-node-program", {ADDRESS: first_broker(plain_cluster), "greetings": name, "greeters": name})
    (tmp_path / "greet.js").write_text(program, encoding="utf-8")
    (shown,) = (each.text for each in samples_of(ROOT / "docs/use/grpc.md") if each.language == "text")
    quiet = {"npm_config_update_notifier": "false"}
    assert run_shell(sample("grpc-proto") + sample("grpc-node-run"), tmp_path, quiet) == shown


def test_login(secure_cluster: LocalCluster, name: str, tmp_path: Path) -> None:
    (tmp_path / ".klamm").symlink_to(secure_cluster.data_folder)
    commands = sample("grpc-login", {ADDRESS: first_broker(secure_cluster), "greetings": name})
    assert len(json.loads(run_shell(with_grpcurl(sample("grpc-proto") + commands), tmp_path))["records"]) == 1
