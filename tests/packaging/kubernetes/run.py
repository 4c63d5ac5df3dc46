"""Tests the Helm chart and the kustomization on a real Kubernetes.

KLAMM_TEST_KUBECONFIG names the kubeconfig of a cluster to use; tests/README.md says what that needs. Without it, this
builds the image and starts a private cluster with node.sh. KUBECONFIG and ~/.kube/config are never used.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import yaml
from harness import s3_servers
from harness.repository import ROOT

HERE: Final = Path(__file__).resolve().parent
NODE_SCRIPT: Final = HERE / "node.sh"
BUILT_IMAGE: Final = ROOT / "build" / "klamm-image.tar"
TOOLS: Final = ROOT / ".venv" / "programs" / "kubernetes"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other arguments go to pytest.", allow_abbrev=False)
    parser.add_argument("--image", type=Path, metavar="FILE.tar", help="a saved klamm:latest, in place of a new build")
    options, pytest_arguments = parser.parse_known_args()

    # The tests mostly wait, so both files run at once. -rP shows the pauses that the life cycle has measured.
    workers = ["--numprocesses", os.environ.get("TEST_WORKERS", "2"), "--dist=loadfile", "--max-worker-restart=0"]
    command = [sys.executable, "-m", "pytest", "--job=kubernetes", *workers, "-rfEsP", *pytest_arguments]
    if not os.environ.get("KLAMM_TEST_KUBECONFIG"):
        run_or_exit(NODE_SCRIPT, "--check")
        os.environ.setdefault("KUBERNETES_TOOLS", str(TOOLS))
        image = options.image or build_image()
        weed = s3_servers.programs() / "weed"
        command = [NODE_SCRIPT, "--image", image, "--stand-in", s3_image_name(), weed, "--", *command]
    elif options.image:
        parser.error("--image is for a private cluster; load the image into yours before you run the tests")
    os.execv(command[0], command)


def build_image() -> Path:
    BUILT_IMAGE.parent.mkdir(exist_ok=True)
    run_or_exit(sys.executable, HERE.parent / "containers" / "run.py", "--save", BUILT_IMAGE)
    return BUILT_IMAGE


def s3_image_name() -> str:
    *_, stateful_set = yaml.safe_load_all((ROOT / "deploy/helm/bucket-example/s3.yaml").read_text())
    return stateful_set["spec"]["template"]["spec"]["containers"][0]["image"]


def run_or_exit(*command: str | Path) -> None:
    if exit_code := subprocess.call(command):
        sys.exit(exit_code)


if __name__ == "__main__":
    main()
