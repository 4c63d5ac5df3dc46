"""The commands of docs/operations/containers.md that need a cluster of Kubernetes, or lost volumes, as far as their
tools can check them without. This needs no Docker.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
import yaml
from harness.klamm_command import run_klamm
from harness.manifests import Manifest, config_map, the_one
from harness.repository import ROOT
from harness.samples import run_shell, sample

needs_helm = pytest.mark.skipif(not (shutil.which("helm") and shutil.which("kubectl")), reason="needs helm and kubectl")

ONLY_PRINT = """
helm() {
  made=$((made + 1))
  case $1 in
    install) values=("${@:4}"); command helm template "${@:2}" ;;
    upgrade) [ "$4" = --reuse-values ] && command helm template --is-upgrade "$2" "$3" "${values[@]}" ;;
    *) false ;;
  esac > "$made.yaml"
}
kubectl() {
  made=$((made + 1))
  case "$1 $2" in
    "apply -k") command kubectl kustomize "$3" > "$made.yaml" ;;
    "apply -f") cp "$3" "$made.yaml" ;;
    "create secret") command kubectl "$@" --dry-run=client --output=yaml > "$made.yaml" ;;
    "rollout status") echo "$3" ;;
    *) false ;;
  esac
}
"""
"""Each command writes what it would send to a file."""


def sent_by(commands: str, folder: Path) -> tuple[list[list[Manifest]], str]:
    """The manifests of each command, and the output."""
    (folder / "deploy").symlink_to(ROOT / "deploy")
    output = run_shell(ONLY_PRINT + commands, folder)
    return [list(filter(None, yaml.safe_load_all(path.read_text()))) for path in sorted(folder.glob("*.yaml"))], output


@needs_helm
@pytest.mark.parametrize("name", ["events", "klamm"])
def test_the_last_command_ends_the_first_start(name: str, tmp_path: Path) -> None:
    commands = sample("helm-install") if name == "events" else sample("kubectl-apply")
    (first, last), waited_for = sent_by(commands, tmp_path)
    nodes = the_one(first, "StatefulSet")
    assert waited_for == f"statefulset/{nodes['metadata']['name']}\n"
    assert [config_map(each, f"{name}-quorum")["new"] for each in (first, last)] == ["true", "false"]
    image = nodes["spec"]["template"]["spec"]["containers"][0]["image"]
    assert image == ("REGISTRY/klamm:latest" if name == "events" else "klamm:latest")


@needs_helm
def test_the_chart_takes_the_secret_with_own_certificates(tmp_path: Path) -> None:
    ([secret], chart), _ = sent_by(sample("helm-own-certificates"), tmp_path)
    assert set(secret["data"]) == {"ca.pem", "events-0.pem", "events-1.pem", "events-2.pem"}
    volumes = the_one(chart, "StatefulSet")["spec"]["template"]["spec"]["volumes"]
    assert secret["metadata"]["name"] in [each["secret"]["secretName"] for each in volumes if "secret" in each]


@needs_helm
def test_the_nodes_and_the_s3_server_find_their_files_in_the_secrets(tmp_path: Path) -> None:
    ([keys], [certificate], s3, chart), _ = sent_by(sample("helm-bucket"), tmp_path)
    files = {each["metadata"]["name"]: each["data"] for each in (keys, certificate)}
    for manifests, text in ((s3, str(s3)), (chart, config_map(chart, "events-settings")["events-0"])):
        pod = the_one(manifests, "StatefulSet")["spec"]["template"]["spec"]
        secrets = {each["name"]: files[each["secret"]["secretName"]] for each in pod["volumes"] if "secret" in each}
        mounts = pod["containers"][0]["volumeMounts"]
        present = {f"{each['mountPath']}/{name}" for each in mounts for name in secrets.get(each["name"], ())}
        assert set() < set(re.findall(r"/etc/(?:bucket|s3|kafka/secrets)/[\w.]+", text)) <= present


def test_recover_has_the_options_of_the_page(tmp_path: Path) -> None:
    save, use = re.findall(r"klamm\.deploy\.image recover ([^<>]+)", sample("compose-recover"))
    for options in (save, use):
        done = run_klamm("recover", "--config", str(tmp_path / "missing"), *options.split())
        assert done.returncode != 0
        assert "missing" in done.stderr, "it got as far as the node's file"
