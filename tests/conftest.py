"""For all tests."""

import asyncio
import contextlib
import functools
import gc
import inspect
import os
import signal
from collections.abc import Generator
from pathlib import Path

import pytest
import typer.main
from harness.memory_limits import variables_for_limit
from harness.watchdog import Watchdog, refuse_fork
from hypothesis import HealthCheck, settings
from klamm.deploy.machine.launcher import LAUNCHER

TESTS = Path(__file__).parent
os.environ.setdefault("KLAMM_COMPILE", "0")  # many tests install Klamm, and only the job `compiled` waits for mypyc

pytest_plugins = ["harness.documented", "harness.shared_clusters"]

# A busy machine must not fail a test. Only a search tries new examples, so that every other run can be repeated.
settings.register_profile(
    "fixed", derandomize=True, print_blob=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("search", settings.get_profile("fixed"), derandomize=False)
settings.load_profile("fixed")

# Most objects of a test are freed without the garbage collector. Running it less often saves time.
gc.set_threshold(20_000)

# Typer builds all commands of `klamm` again for each call. That takes longer than most calls, so it is done once here.
typer.main.get_command = functools.cache(typer.main.get_command)

# A shell that runs the tests in the background lets them ignore SIGINT, and nohup SIGHUP. What they start would ignore
# these, too.
for name, handler in (("SIGINT", signal.default_int_handler), ("SIGHUP", signal.SIG_DFL)):
    ignored = getattr(signal, name, None)  # Windows has no SIGHUP
    if ignored and signal.getsignal(ignored) is signal.SIG_IGN:
        signal.signal(ignored, handler)

# freezegun 1.5.5 reads every attribute of every module. One of testcontainers 4.15.0 then asks Docker, and without a
# daemon leaves a socket that fails whichever test runs when it is collected.
with contextlib.suppress(ImportError):
    import freezegun

    freezegun.configure(extend_ignore_list=["testcontainers"])

LAUNCHER.keep()  # the clusters of all tests in this process share it
# Few tests here are followed by one with the same cluster, so a spare would mostly cost processor time.
os.environ.setdefault("KLAMM_SPARE_CLUSTER", "0")

# The profiles of whoever runs the tests name other clusters.
os.environ["KLAMM_PROFILE_FOLDER"] = str(TESTS / "no-profiles")
os.environ.pop("KLAMM_FOLDER", None)
os.environ.pop("KLAMM_PROFILE", None)
os.environ.pop("KLAMM_REGISTRY_URL", None)

LONGEST_FOLDER = "tests/docs/readme/"
LONG_FOLDERS = ("tests/smoke/", "tests/integration/", "tests/contract/", "tests/simulator/")
COLLECTS_BACKWARDS = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 2 == 1


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--memory-limit", type=int, metavar="MIB", help="real nodes behave as under this memory limit")


def pytest_configure(config: pytest.Config) -> None:
    if (limit_mib := config.getoption("--memory-limit", None)) is not None:
        os.environ.update(variables_for_limit(limit_mib))
    config.pluginmanager.register(Watchdog(), "watchdog")
    os.fork = refuse_fork


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Runs each `async def` test in an event loop of its own. Its fixtures stay outside of that loop."""
    test = pyfuncitem.obj
    if inspect.iscoroutinefunction(test):
        pyfuncitem.obj = lambda **fixtures: asyncio.run(test(**fixtures))
    try:
        return (yield)
    finally:
        pyfuncitem.obj = test


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keeps the garbage collector away from the thousands of tests, which live until the end. With them, each full
    collection would take half a second, and simulations ask for one after each run.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Lets every second worker import the test files in reverse order. In a new clone, each worker then compiles only
    half of them, and finds the other half in the bytecode cache.
    """
    report = yield
    if COLLECTS_BACKWARDS and isinstance(collector, pytest.Directory):
        report.result.reverse()
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    """Begins with long files: a worker that took one last would run on alone while the others have nothing to do."""
    if "PYTEST_XDIST_WORKER" in os.environ:
        items.sort(key=lambda item: str(item.path))  # all workers need the same order, which pytest-randomly shuffles
    yield
    items.sort(key=lambda item: (not item.nodeid.startswith(LONGEST_FOLDER), not item.nodeid.startswith(LONG_FOLDERS)))
