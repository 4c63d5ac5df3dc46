"""The namespace of one test in a real Kubernetes, with one cluster of Klamm in it."""

import json
import re
import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import yaml
from harness.repository import ROOT
from harness.samples import run_shell
from harness.waiting import COMMAND_TIMEOUT_S, WAIT_S

CHART: Final = "deploy/helm/klamm"
MIN_READY_S: Final = yaml.safe_load((ROOT / CHART / "values.yaml").read_text())["minReadySeconds"]
NODES: Final = "--selector app.kubernetes.io/name=klamm"
_POLL_INTERVAL_S: Final = 2

TEST_VALUES: Final = "--set allowSharedMachines=true,resources.requests.cpu=100m,minReadySeconds=0"
"""With these, two clusters fit on one small machine, and a test does not spend most of its time between two pods."""
ON_ONE_MACHINE: Final = {"--set image.repository=REGISTRY/klamm": TEST_VALUES}
"""What the tests replace in a page's `helm install`."""


def eventually(condition: Callable[[], object]) -> None:
    """Waits for a condition. It asks less often than `wait_for`, because each call of kubectl starts a process."""
    deadline = time.monotonic() + COMMAND_TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"waited {COMMAND_TIMEOUT_S} s in vain"
        time.sleep(_POLL_INTERVAL_S)


class Namespace:
    """Runs commands in `folder`. The fixture `namespace` has pointed kubectl and Helm at the namespace."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name = name
        self.folder = folder

    def run(self, commands: str, *, typed: str = "", exit_code: int = 0) -> str:
        """Runs shell commands, and returns their output."""
        return run_shell(commands, self.folder, typed=typed, exit_code=exit_code)

    def run_in(self, pod: str, commands: str, *, typed: str = "", exit_code: int = 0) -> str:
        """Runs shell commands in a pod's main container, and returns their output."""
        command = f"kubectl exec --stdin {pod} -- sh -ec {shlex.quote(commands)}"
        return self.run(command, typed=typed, exit_code=exit_code)

    def get(self, what: str) -> dict[str, Any]:
        return json.loads(self.run(f"kubectl get {what} --output json"))

    def upgrade(self, values: str, *, exit_code: int = 0) -> str:
        return self.run(f"helm upgrade events {CHART} --reuse-values --set {values}", exit_code=exit_code)

    def pods(self) -> dict[str, dict[str, Any]]:
        """Returns the pods of the nodes by their names."""
        return {pod["metadata"]["name"]: pod for pod in self.get(f"pods {NODES}")["items"]}

    def pod_ids(self) -> set[str]:
        """Returns the ids of the nodes' pods. A pod that is replaced keeps its name, but gets a new id."""
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def ready_pods(self) -> set[str]:
        return {name for name, pod in self.pods().items() if _is_ready(pod)}

    def log(self, pod: str) -> str:
        """Returns the log of a pod's main container, which is empty until that has started."""
        return subprocess.run(["kubectl", "logs", pod], capture_output=True, text=True, check=False).stdout

    def wait_until_healthy(self, nodes: int = 3, name: str = "events") -> None:
        """Waits for this many brokers and three controllers, and checks that no container has crashed."""
        self.run(f"kubectl rollout status statefulset/{name}")
        eventually(lambda: self.ready_pods() == {f"{name}-{node}" for node in range(nodes)})
        status = self.run_in(f"{name}-0", f"klamm status --wait --timeout {WAIT_S}")
        rows = [line for line in status.splitlines() if re.match(r"(broker|controller)-\d+ ", line)]
        assert sum("running" in row for row in rows) == nodes + 3, status
        for pod in self.pods().values():
            for container in pod["status"]["containerStatuses"]:
                assert container["restartCount"] == 0, container

    def lose_all_volumes(self) -> None:
        """Gives three nodes empty volumes, and checks that they wait and name the ways out."""
        self.run("kubectl scale statefulset/events --replicas 0")
        self.run(f"kubectl delete pvc {NODES}")
        self.run("kubectl scale statefulset/events --replicas 3")
        for pod in ("events-0", "events-1", "events-2"):
            eventually(lambda pod=pod: "kubectl delete configmap events-formed" in self.log(pod))
            assert "restore" in self.log(pod)
        assert self.ready_pods() == set()


def _is_ready(pod: dict[str, Any]) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
