"""The engine and the image that run.py provides."""

import os
from collections.abc import Iterator
from contextlib import closing

import docker
import pytest


@pytest.fixture(scope="session")
def image() -> str:
    """The name of the image that was built from this source."""
    if "KLAMM_TEST_IMAGE" not in os.environ:
        pytest.skip("run these tests with `.ci/run containers`")
    return os.environ["KLAMM_TEST_IMAGE"]


@pytest.fixture(scope="session")
def docker_client(image: str) -> Iterator[docker.DockerClient]:
    """A client of the engine that has the image."""
    with closing(docker.from_env()) as client:
        yield client
