"""The objects of the Kubernetes manifests and of the Helm chart, and what a pod gets of them."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import pytest
import yaml
from harness.repository import ROOT

type Manifest = dict[str, Any]

NAMESPACE: Final = "default"
DEPLOY: Final = Path(os.environ.get("KLAMM_TESTED_COPY", ROOT)) / "deploy"
"""`python -m campaigns.holes` sets the variable, so that the tests read the files that it has changed."""
_LABELS: Final = {"topology.kubernetes.io/zone": "zone-a"}
_REFERENCE: Final = re.compile(r"\$\(([A-Z_]+)\)")


def plain_manifests() -> list[Manifest]:
    """Those that the kustomization `cluster` lists."""
    folder = DEPLOY / "kubernetes" / "cluster"
    files = yaml.safe_load((folder / "kustomization.yaml").read_text())["resources"]
    return [each for file in files for each in yaml.safe_load_all((folder / file).read_text())]


def chart_manifests(**values: Any) -> list[Manifest]:
    """Those of the release `events`. Skips the test without Helm. :raises ValueError: the chart refuses the values"""
    return [each for each in yaml.safe_load_all(_helm(["template"], values)) if each]


def chart_notes(**values: Any) -> str:
    """What Helm prints after it has installed the release `events`. Skips the test without Helm."""
    return _helm(["install", "--dry-run=client"], values).partition("\nNOTES:\n")[2]


def _helm(action: list[str], values: Mapping[str, Any]) -> str:
    if shutil.which("helm") is None:
        pytest.skip("there is no helm")
    command = ["helm", *action, "events", str(DEPLOY / "helm" / "klamm"), f"--namespace={NAMESPACE}", "--values=-"]
    values = {**values, "security": values.get("security") or {"open": True}}  # the chart needs a choice
    made = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)
    if made.returncode:
        raise ValueError(made.stderr)
    return made.stdout


def the_one(manifests: list[Manifest], kind: str) -> Manifest:
    """The only object of a kind."""
    (found,) = (each for each in manifests if each["kind"] == kind)
    return found


def config_map(manifests: list[Manifest], name: str) -> dict[str, str]:
    """The data of a ConfigMap."""
    (found,) = (each["data"] for each in manifests if (each["kind"], each["metadata"]["name"]) == ("ConfigMap", name))
    return found


def variables_of(container: Manifest, pod: str) -> dict[str, str]:
    """The variables of a container in the pod with this name."""
    fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE}
    fields |= {f"metadata.labels['{label}']": value for label, value in _LABELS.items()}
    found: dict[str, str] = {}
    for variable in container["env"]:
        if "value" in variable:
            value = expanded(variable["value"], found)
        else:
            value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        found[variable["name"]] = value
    return found


def expanded(text: str, variables: Mapping[str, str]) -> str:
    """`$(POD_NAME)` is klamm-0, as Kubernetes does it."""
    return _REFERENCE.sub(lambda match: variables[match[1]], text)
