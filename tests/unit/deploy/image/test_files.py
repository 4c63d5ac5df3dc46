"""Each node of the compose files and the Kubernetes manifests accepts its settings, and they form one cluster."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import klamm
import pytest
import yaml
from klamm.deploy.image.environment import node_settings
from klamm.deploy.node.config import CombinedConfig

DEPLOY = Path(klamm.__file__).parent / "deploy"


def config_of(variables: Mapping[str, str]) -> CombinedConfig:
    settings = node_settings(variables)
    assert not settings.remarks, "no setting is in vain"
    return CombinedConfig.parse(settings.text)


def services(file: str) -> dict[str, Any]:
    """Those that are nodes."""
    found = yaml.safe_load((DEPLOY / "compose" / file).read_text())["services"]
    return {name: service for name, service in found.items() if name != "console"}


@pytest.mark.parametrize("file", ["one-node.yaml", "three-nodes.yaml"])
def test_ports_advertised_for_localhost_are_published(file: str) -> None:
    voters = set()
    nodes = services(file)
    for name, service in nodes.items():
        variables = {key: str(value) for key, value in service.get("environment", {}).items()}
        config = config_of({"HOSTNAME": service["hostname"]} | variables)
        voters.add(tuple(config.controller.voters))
        kafka = config.broker.kafka
        assert kafka is not None
        inside = {str(each.advertised) for each in kafka.listeners if each.name == "INSIDE"}
        assert inside == {f"{name}:29092"}
        for each in kafka.listeners:
            advertised = each.advertised
            if advertised is not None and advertised.host == "localhost":
                assert f"127.0.0.1:{advertised.port}:{each.listen.port}" in service["ports"]
    assert len(voters) == 1
    assert len(next(iter(voters))) == len(nodes)


def expanded(value: str, names: Mapping[str, str]) -> str:
    """`$(POD_NAME)` is klamm-0, as Kubernetes does it."""
    return re.sub(r"\$\((\w+)\)", lambda match: names[match[1]], value)


def test_the_pods_of_the_manifests_are_one_cluster() -> None:
    manifests = list(yaml.safe_load_all((DEPLOY / "kubernetes" / "cluster" / "nodes.yaml").read_text()))
    (pods,) = (each["spec"] for each in manifests if each["kind"] == "StatefulSet")
    given = {
        each["name"]: each["value"] for each in pods["template"]["spec"]["containers"][0]["env"] if "value" in each
    }
    for ordinal in range(pods["replicas"]):
        names = {"POD_NAME": f"klamm-{ordinal}", "POD_NAMESPACE": "default"}
        variables = {key: expanded(value, names) for key, value in given.items()}
        config = config_of({"HOSTNAME": names["POD_NAME"]} | variables)
        assert config.node_id == ordinal
        assert str(config.controller.voters[config.controller.node_id]) == f"klamm-{ordinal}.klamm-nodes:9292"
        assert str(config.broker.advertised_for_nodes) == f"klamm-{ordinal}.klamm-nodes:9392"


def test_the_scripts_of_the_image_need_no_bash() -> None:
    scripts = [path for path in (DEPLOY / "image" / "root").rglob("*") if path.is_file()]
    assert scripts
    for script in scripts:
        subprocess.run(["sh", "-n", str(script)], check=True)
        assert script.stat().st_mode & 0o111 or script.name == "bash-config", f"{script} cannot be run"
