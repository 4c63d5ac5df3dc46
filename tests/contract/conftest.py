"""Fixtures of the contract tests: a cluster of three brokers, a single broker, and unique topic names."""

import gc
import os
import re
import uuid
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from benchmarks.apache_kafka import ApacheKafka
from contract.frameworks.installation import Frameworks
from contract.kafka_tools import NoKafkaToolsError
from klamm.deploy.local import LocalCluster

FOREIGN_WARNINGS = (
    "ignore::ResourceWarning",
    "ignore::pytest.PytestUnraisableExceptionWarning",
    "ignore:.*does not implement kafka.serializer:DeprecationWarning",
)
"""kafka-python leaves sockets to the garbage collector, and warns about the serializers of its own tutorials."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Changes only the tests in this folder, although pytest passes all tests to this hook."""
    for item in items:
        if "contract" in item.path.parts:
            for warning in FOREIGN_WARNINGS:
                item.add_marker(pytest.mark.filterwarnings(warning))


@pytest.fixture(autouse=True, scope="module")
def no_socket_is_left_to_other_tests() -> Iterator[None]:
    """Collects garbage now, so that leaked sockets do not warn in a later test that treats warnings as errors."""
    yield
    gc.collect()


@pytest.fixture(scope="session")
def one_broker() -> Iterator[LocalCluster]:
    """A broker alone with one controller."""
    with LocalCluster(brokers=1, controllers=1) as cluster:
        yield cluster


@pytest.fixture(params=["three_brokers", "one_broker"])
def cluster(request: pytest.FixtureRequest) -> LocalCluster:
    """Each test that asks for it runs against the shared cluster of three, and against one broker alone."""
    name = "plain_cluster" if request.param == "three_brokers" else "one_broker"
    started: LocalCluster = request.getfixturevalue(name)
    return started


@pytest.fixture
def servers(cluster: LocalCluster) -> str:
    """The Kafka addresses of `cluster`."""
    return cluster.kafka_bootstrap_servers


@pytest.fixture
def three_servers(plain_cluster: LocalCluster) -> str:
    """The Kafka addresses of the cluster of three, for what does not depend on how many brokers there are."""
    return plain_cluster.kafka_bootstrap_servers


@pytest.fixture(scope="module")
def kafka() -> Iterator[ApacheKafka]:
    """An Apache Kafka of one node, to compare Klamm with."""
    try:
        node = ApacheKafka(1, starts_quickly=True)
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    with closing(node):
        node.start()
        yield node


@pytest.fixture(scope="session")
def frameworks(tmp_path_factory: pytest.TempPathFactory) -> Frameworks:
    """Installs frameworks into a temporary folder. To keep them, name a folder in FRAMEWORKS_FOLDER."""
    return Frameworks(Path(os.environ.get("FRAMEWORKS_FOLDER") or tmp_path_factory.mktemp("frameworks")))


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """A name that no other test has, for a topic or a group."""
    return re.sub(r"[^a-zA-Z0-9._-]", "-", request.node.name.removeprefix("test_"))[:80] + "-" + uuid.uuid4().hex[:8]
