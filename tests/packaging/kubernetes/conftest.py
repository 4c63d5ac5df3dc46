"""Gives each test a namespace in the Kubernetes that KLAMM_TEST_KUBECONFIG names, and never in any other."""

import os
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from harness.repository import ROOT
from kubernetes.namespace import NODES, Namespace

_SHOW_STATE: Final = f"""
kubectl get pods,pvc --output wide
kubectl events --types Warning
kubectl logs {NODES} --all-containers --prefix --tail 60 --ignore-errors
"""


@pytest.fixture
def namespace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[Namespace]:
    given = os.environ.get("KLAMM_TEST_KUBECONFIG")
    if not given:
        pytest.skip("run these tests with `.ci/run kubernetes`")

    # The pages' commands name no namespace, so it becomes the default in a copy of the file.
    view = ["kubectl", "config", "view", f"--kubeconfig={given}", "--minify", "--flatten"]
    kubeconfig = tmp_path / "kubeconfig"
    kubeconfig.touch(mode=0o600)
    kubeconfig.write_bytes(subprocess.check_output(view))
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    for variable in list(os.environ):
        if variable.startswith(("HELM_KUBE", "HELM_NAMESPACE", "HELM_DRIVER")):  # these would override the file
            monkeypatch.delenv(variable)

    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    namespace = Namespace(f"klamm-test-{secrets.token_hex(4)}", tmp_path)
    namespace.run(f"kubectl config set-context --current --namespace {namespace.name}")
    namespace.run(f"kubectl create namespace {namespace.name}")
    failures_before = request.session.testsfailed
    yield namespace
    if request.session.testsfailed > failures_before:
        subprocess.run(_SHOW_STATE, shell=True, check=False)
    namespace.run(f"kubectl delete namespace {namespace.name} --wait=false")
