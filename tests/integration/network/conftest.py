"""Each test in this folder runs in a process of its own, in a network of its own, where it can create a `Lab`."""

import pytest
from harness.network.lab import lab_obstacle
from harness.own_network import is_in_own_network, ran_in_own_network


@pytest.fixture(autouse=True)
def needs_a_lab(request: pytest.FixtureRequest) -> None:
    """Skips the test on a machine that cannot run it. The argument lets the hook below find the request."""
    if not is_in_own_network() and (reason := lab_obstacle()):
        pytest.skip(reason)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """After the result True, pytest does not call the test in this process."""
    return ran_in_own_network(pyfuncitem.funcargs["request"]) or None
