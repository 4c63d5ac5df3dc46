"""A Docker daemon for the tests, and the image built from this source."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import docker
import pytest
from containers.base_image import COMPILER_PACKAGES, write_base
from harness.repository import PACKAGES
from harness.samples import sample
from harness.waiting import wait_for

ROOT: Final = Path(__file__).resolve().parents[3]
IMAGE: Final = "klamm:8.0.1"  # testcontainers compares the tag with versions of Confluent's image
WHEELS: Final = os.environ.get("KLAMM_CONTAINER_WHEELS")
OTHER_FILES: Final = (".dockerignore", "LICENSE", "README.md", "publication.toml", "py.typed", "pyproject.toml")


@pytest.fixture(scope="session")
def docker_client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[docker.DockerClient]:
    """A client of a new daemon. `DOCKER_HOST` leads there, too."""
    if WHEELS is None:
        pytest.skip("run these tests with tests/packaging/containers/run.py")
    folder = tmp_path_factory.mktemp("docker")
    address = f"unix://{folder}/socket"
    command = ["dockerd", f"--host={address}", f"--pidfile={folder}/pid", f"--data-root={folder}/data"]
    with (folder / "log").open("wb") as log:
        daemon = subprocess.Popen([*command, f"--exec-root={folder}/exec"], stdout=log, stderr=log)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("DOCKER_HOST", address)
            patch.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")  # an image of its own, which cannot be pulled here
            wait_for(lambda: (folder / "socket").exists() or daemon.poll() is not None)
            assert daemon.poll() is None, (folder / "log").read_text()
            client = docker.DockerClient(base_url=address)
            wait_for(lambda: _responses(client))
            yield client
            client.close()
    finally:
        daemon.terminate()
        daemon.wait()


def _responses(client: docker.DockerClient) -> bool:
    try:
        return bool(client.ping())
    except (docker.errors.APIError, OSError):
        return False


@pytest.fixture(scope="session")
def build_image(docker_client: docker.DockerClient, tmp_path_factory: pytest.TempPathFactory) -> Callable[..., str]:
    """Builds the Dockerfile with a tag and build arguments, and returns the tag."""
    folder = tmp_path_factory.mktemp("build")
    for name, packages in (("base", ()), ("base-with-compiler", COMPILER_PACKAGES)):
        write_base(folder / "base.tar", packages)
        docker_client.api.import_image_from_file(str(folder / "base.tar"), repository=name, tag="latest")
    context = folder / "context"
    context.mkdir()
    for name in PACKAGES:
        shutil.copytree(ROOT / name, context / name, ignore=shutil.ignore_patterns("__pycache__"))
    for path in (*ROOT.glob("*.py"), *(ROOT / name for name in OTHER_FILES)):
        shutil.copy(path, context)
    assert WHEELS is not None
    shutil.copytree(WHEELS, context / "wheels")

    # The command of the page, with a base image that need not be pulled.
    *command, dockerfile, source = sample("image-build").split()
    assert command == ["docker", "build", "-t", "klamm", "-f"]

    def build(tag: str, **arguments: str) -> str:
        arguments |= {"BASE": "base", "PIP_NO_INDEX": "1"}
        try:
            docker_client.images.build(path=str(context / source), dockerfile=dockerfile, tag=tag, buildargs=arguments)
        except docker.errors.BuildError as error:
            pytest.fail("".join(line.get("stream", "") for line in error.build_log) + error.msg)
        return tag

    return build


@pytest.fixture(scope="session")
def image(build_image: Callable[..., str]) -> str:
    """The name of the compiled image. With `KLAMM_COMPILE=quickly`, it is built in less time."""
    chosen = {"KLAMM_COMPILE": how} if (how := os.environ.get("KLAMM_COMPILE")) else {}
    return build_image(IMAGE, BUILD_BASE="base-with-compiler", **chosen)
