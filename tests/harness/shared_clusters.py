"""A plugin of pytest with clusters as in production, which all tests of a worker share.

The fixture `klamm` has a test cluster instead, with faults and moved time. Here, nodes that a test has broken are
brought back, but its topics stay unless it asks for `clean_cluster` or `fresh_topic`.
"""

import contextlib
import re
import uuid
from collections.abc import Generator, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from klamm.deploy.machine.node_warnings import log_sizes, warnings_since
from klamm.testing.environment import Addresses, variables_for
from klamm.testing.pytest_plugin import _environment

if TYPE_CHECKING:
    from klamm.testing import LocalCluster

_USED = pytest.StashKey[list[tuple["LocalCluster", dict[Path, int]]]]()
"""The clusters of a test, each with the sizes that its logs had before the test."""


@pytest.fixture(scope="session")
def plain_cluster() -> Iterator[LocalCluster]:
    """Three brokers and three controllers."""
    from klamm.testing import LocalCluster

    with LocalCluster(3, 3, spare=False) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def secure_cluster() -> Iterator[LocalCluster]:
    """Like `plain_cluster`, but clients need TLS, a login and permissions."""
    from klamm.testing import LocalCluster

    with LocalCluster(3, 3, secure=True) as cluster:
        yield cluster


def new_secure_node() -> LocalCluster:
    """Returns the smallest cluster with TLS, logins and permissions."""
    from klamm.testing import LocalCluster

    settings = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
    return LocalCluster(1, 1, combined=True, secure=True, spare=False, settings=settings)


@pytest.fixture(scope="session")
def secure_node() -> Iterator[LocalCluster]:
    """The cluster for the tests of least permissions, whose topics have the names that the access guide uses."""
    with new_secure_node() as cluster:
        yield cluster


@pytest.fixture
def clean_cluster(plain_cluster: LocalCluster) -> Iterator[LocalCluster]:
    """`plain_cluster`, whose topics, groups and settings are restored after the test."""
    from klamm.testing.cleaning import Baseline, clean, snapshot
    from klamm.testing.kit_client import KitClient
    from klamm.testing.waiting import wait_for

    with contextlib.closing(KitClient(plain_cluster)) as client:
        before = wait_for(lambda: snapshot(client, Baseline([])), "a description of the cluster")
        yield plain_cluster
        clean(client, Baseline([before]))


@pytest.fixture
def fresh_topic(clean_cluster: LocalCluster, request: pytest.FixtureRequest) -> str:
    """An unused name for a topic in `clean_cluster`, with the test's name in it."""
    name = re.sub(r"[^a-zA-Z0-9._-]+", "-", request.node.name)[:100].strip("-")
    return f"{name}-{uuid.uuid4().hex[:8]}"


@pytest.fixture(autouse=True)
def _shared_cluster_environment(request: pytest.FixtureRequest) -> Iterator[None]:
    """Points the environment at the test's cluster before its other fixtures run."""
    with contextlib.ExitStack() as stack:
        for name in ("secure_cluster", "plain_cluster"):
            if name in request.fixturenames:
                cluster = request.getfixturevalue(name)
                addresses = Addresses(
                    cluster.kafka_bootstrap_servers, cluster.bootstrap_servers, *cluster.registry_urls[:1]
                )
                stack.enter_context(_environment(variables_for(addresses, {})))
                request.node.stash.setdefault(_USED, []).append((cluster, log_sizes(cluster.layout.members)))
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Heals the clusters before the test's fixtures end, so that their clients can close."""
    for cluster, _ in item.stash.get(_USED, ()):
        item.addfinalizer(partial(_heal, cluster))


def _heal(cluster: LocalCluster) -> None:
    from klamm.testing.healing import await_health, revive_nodes
    from klamm.testing.waiting import WAIT_SECONDS_MAX

    if not cluster.is_closed and revive_nodes(cluster):
        await_health(cluster, WAIT_SECONDS_MAX)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the nodes' warnings to the report of a failed test."""
    report = yield
    if report.failed and report.when != "teardown":
        for cluster, sizes in item.stash.get(_USED, ()):
            report.sections.append(("Warnings of the nodes", "\n".join(warnings_since(cluster.layout.members, sizes))))
    return report
