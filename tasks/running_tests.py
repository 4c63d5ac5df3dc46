"""Keeps the tasks that tests enqueue away from real clusters.

Tests replace the database and the mail backend, so nobody expects one to reach a real worker. That worker would apply
the ids of the test database to the real one. This module imports neither Django nor pytest, because users of Dramatiq
may have neither.
"""

import os
import sys

from ..client.environment import TEST_SERVERS_VARIABLE, is_chosen_for_tests


class ClusterNotChosenError(RuntimeError):
    """A test has tried to use a cluster that it has not chosen.

    It is not a `KafkaError`, because programs treat those as an outage, and would hide the advice.
    """


def is_running() -> bool:
    """Returns True if this process runs tests, with Django's runner or with pytest."""
    # `setup_test_environment` sets this, also in the processes of `--parallel`. `mail.outbox` would not do, because a
    # site can keep its mails in memory outside of tests.
    test_state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    if hasattr(test_state, "saved_data"):
        return True
    has_pytest_variable = "PYTEST_VERSION" in os.environ or "PYTEST_CURRENT_TEST" in os.environ
    return has_pytest_variable and "pytest" in sys.modules  # the programs that a test starts inherit the variables


def refuse_unless_chosen(servers: str) -> None:
    """Checks the cluster that a test is about to use. It does not contact that cluster, which may be down.

    :raises ClusterNotChosenError: the test has not chosen it
    """
    if not is_chosen_for_tests(servers):
        raise ClusterNotChosenError(
            f"a test may not use the cluster at {servers}, because real workers could run its tasks. Give the test a "
            "cluster of its own with the fixture klamm or with klamm.testing.Kit, and leave bootstrap_servers out of "
            "the test settings. To test without a cluster, use Django's ImmediateBackend or DummyBackend, or "
            f"Dramatiq's StubBroker. If this cluster is only for tests, set {TEST_SERVERS_VARIABLE}={servers}"
        )
