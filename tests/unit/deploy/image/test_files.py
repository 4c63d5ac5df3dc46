"""Each node of the compose files accepts its settings, and they form one cluster that no other node can join."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml
from harness.manifests import DEPLOY
from klamm.deploy.image import certificates
from klamm.deploy.image.environment import node_settings
from klamm.deploy.node.config import CombinedConfig


def config_of(variables: Mapping[str, str]) -> CombinedConfig:
    settings = node_settings(variables)
    assert not settings.remarks, "no setting is in vain"
    return CombinedConfig.parse(settings.text)


def services(file: str) -> dict[str, Any]:
    """Those that are nodes."""
    found = yaml.safe_load((DEPLOY / "compose" / file).read_text())["services"]
    return {name: service for name, service in found.items() if name.startswith("klamm")}


def make_certificates(folder: Path) -> None:
    """Runs the command of the service that does so."""
    service = yaml.safe_load((DEPLOY / "compose" / "three-nodes.yaml").read_text())["services"]["certificates"]
    for volume in service["volumes"]:
        (folder / Path(volume).name).mkdir()
    assert certificates.main([*service["command"].split()[3:], f"--folder={folder}", f"--owner={os.getuid()}"]) == 0


@pytest.mark.hole("27-open-nodes")
@pytest.mark.parametrize("file", ["one-node.yaml", "three-nodes.yaml", "bucket.yaml"])
def test_nodes_are_closed_and_ports_advertised_for_localhost_are_published(file: str, tmp_path: Path) -> None:
    make_certificates(tmp_path)
    voters = set()
    nodes = services(file)
    for name, service in nodes.items():
        variables = {key: str(value) for key, value in service.get("environment", {}).items()}
        own = f"{tmp_path}/{variables.get('KAFKA_NODE_ID')}"
        variables = {key: value.replace("/etc/kafka/node", own) for key, value in variables.items()}
        config = config_of({"HOSTNAME": service["hostname"]} | variables)
        assert config.broker.network.is_closed and config.controller.network.is_closed
        voters.add(tuple(config.controller.voters))
        kafka = config.broker.kafka
        assert kafka is not None
        inside = {str(each.advertised) for each in kafka.listeners if each.name == "INSIDE"}
        assert inside == {f"{name}:29092"}
        assert any(str(grpc.advertised).startswith("localhost:") for grpc in config.broker.grpc_listeners)
        for each in config.broker.client_listeners:
            advertised = each.advertised
            if advertised is not None and advertised.host == "localhost":
                assert f"127.0.0.1:{advertised.port}:{each.listen.port}" in service["ports"]
    assert len(voters) == 1
    assert len(next(iter(voters))) == len(nodes)


def test_each_node_of_three_mounts_its_own_key_alone() -> None:
    everything = yaml.safe_load((DEPLOY / "compose" / "three-nodes.yaml").read_text())["services"]
    made = dict(volume.split(":") for volume in everything.pop("certificates")["volumes"])
    for name, service in everything.items():
        mounted = [made[volume.split(":")[0]] for volume in service.get("volumes", ()) if volume.split(":")[0] in made]
        is_node = name not in ("console", "registry")
        assert mounted == ([f"/certificates/{service['environment']['KAFKA_NODE_ID']}"] if is_node else [])


def test_only_the_node_reaches_the_bucket_and_neither_gets_the_others_secrets() -> None:
    file = yaml.safe_load((DEPLOY / "compose" / "bucket.yaml").read_text())
    s3, node = file["services"]["s3"], file["services"]["klamm"]
    assert "ports" not in s3 and all(file["networks"][each]["internal"] for each in s3["networks"])
    assert [[each.partition(":")[0] for each in it["volumes"]] for it in (s3, node)] == [
        ["objects", "keys", "s3-certificate"],
        ["data", "keys"],
    ]


def test_both_examples_start_the_s3_server_with_the_same_script() -> None:
    service = yaml.safe_load((DEPLOY / "compose/bucket.yaml").read_text())["services"]["s3"]
    *_, pods = yaml.safe_load_all((DEPLOY / "helm/bucket-example/s3.yaml").read_text())
    assert pods["spec"]["template"]["spec"]["containers"][0]["command"] == service["entrypoint"]


def test_a_change_of_the_source_installs_no_dependency_again() -> None:
    before_source, after_source = (DEPLOY / "image/Dockerfile").read_text().split("\nCOPY . .\n")
    assert "requirements.txt" in before_source
    assert "requirements.txt" not in after_source


def test_the_scripts_of_the_image_need_no_bash() -> None:
    scripts = [path for path in (DEPLOY / "image" / "root").rglob("*") if path.is_file()]
    assert scripts
    for script in scripts:
        subprocess.run(["sh", "-n", str(script)], check=True)
        assert script.stat().st_mode & 0o111 or script.name == "bash-config", f"{script} cannot be run"
