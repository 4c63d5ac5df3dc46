"""The pytest fixtures that are available in every project that installs klamm. docs/testing/index.md describes them.

* `klamm`: a `Kit` whose cluster the tests share. It is healed and cleaned after each test
* `klamm_cluster`: the `LocalCluster` of `klamm`
* `klamm_session`: the shared kit, for fixtures that live longer than a test

The mark `klamm` gives a test another cluster.

Every pytest session imports this module, on Windows too. So it imports what a cluster needs only when one is started.

Example:

    import pytest

    @pytest.mark.klamm(brokers=3)
    def test_a_record_is_stored(klamm):
        invoices = klamm.topic("invoices")
        invoices.seed([{"id": 1}])
        assert [record.json for record in invoices.records()] == [{"id": 1}]
"""

from __future__ import annotations  # noqa: TID251 - pytest before 8.4.2 would miss the types that are imported late

import contextlib
import os
from collections.abc import Generator, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from ..deploy.machine.errors import DeployError
from . import short_traceback, warning_report
from .environment import LOGIN_VARIABLE
from .kit_pool import KitPool
from .options import ClusterOptions, parse_settings, parse_topics, parse_variables
from .unnoticed import Watch

if TYPE_CHECKING:
    from ..deploy.local import LocalCluster
    from .kit import Kit

pytest_plugins = ("klamm.testing.explorer.pytest_mark",)

KIT = pytest.StashKey["Kit"]()
"""The key of the kit in the stash of a test that uses `klamm`."""
_POOL = pytest.StashKey[KitPool]()
_SESSION_KIT = pytest.StashKey["Kit"]()
_EARLY_OPTIONS = pytest.StashKey[dict[str, Any]]()
_LOG_SIZES = pytest.StashKey[dict[Path, int]]()
_PORTS_VARIABLE = "KLAMM_FIXED_PORTS"  # tells the workers of xdist that their parent serves these ports
_NO_REQUESTS = (
    "None: no program has reached the cluster. Its address is in KAFKA_BOOTSTRAP_SERVERS.\n"
    'If yours reads another variable, pass that: klamm.run(..., env={"BROKERS": klamm.bootstrap_servers})'
)


# --- configuration -----------------------------------------------------------------------------------------------


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the options, and the keys of the configuration file."""
    group = parser.getgroup("klamm", "the clusters of Klamm's fixtures")
    group.addoption("--klamm-brokers", type=int, metavar="N", help="the number of brokers; default: 3")
    group.addoption(
        "--klamm-controllers",
        type=int,
        metavar="N",
        help="the number of controllers: 1, 3 or 5; default: 1",
    )
    group.addoption("--klamm-port", type=_port, metavar="PORT", help="serve Kafka's clients at localhost:PORT")
    group.addoption("--klamm-registry-port", type=_port, metavar="PORT", help="serve the registry at localhost:PORT")
    group.addoption(
        "--klamm-testcontainers",
        action="store_true",
        help="start Klamm, without Docker, in place of the Kafka and Redpanda containers of testcontainers",
    )
    parser.addini(
        "klamm_env",
        'variables that get the address of the cluster before anything is imported, such as "BROKERS" or'
        ' "URL=kafka://{bootstrap_servers}"; {grpc_bootstrap_servers} is the address for the SDK, and {registry_url}'
        " that of the schema registry",
        "linelist",
    )
    parser.addini(
        "klamm_topics",
        'topics that each test finds empty, such as "orders partitions=3 cleanup.policy=compact"',
        "linelist",
    )
    parser.addini("klamm_settings", 'settings of the cluster, such as "num.partitions=3"', "linelist")
    parser.addini("klamm_bucket", "give the cluster a bucket, for tiered topics and restores", "bool", default=False)
    parser.addini("klamm_defaults", 'whose defaults the cluster has: "kafka" or "klamm"', default="kafka")
    warning_report.add_options(parser, group)


def _port(text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) < 2**16:
        raise pytest.UsageError(f"klamm: a port is a number from 1 to 65535, not {text!r}")
    return int(text)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config, parser: pytest.Parser, args: list[str]) -> None:
    """Sets the variables of `klamm_env` before conftest.py is imported, and before pytest-django loads settings."""
    early_config.stash[_EARLY_OPTIONS] = vars(parser.parse_known_args(args))
    _pool(early_config)


def pytest_configure(config: pytest.Config) -> None:
    """Registers the mark."""
    config.addinivalue_line(
        "markers",
        "klamm(brokers=3, controllers=1, settings={}, secure=False, bucket=False, isolated=False, defaults='kafka'): "
        "choose the cluster of the fixture klamm; a secure one needs TLS, a login and permissions, "
        "one with a bucket can have tiered topics, "
        "and an isolated one is new for this test",
    )
    warning_report.configure(config)


def pytest_sessionstart(session: pytest.Session) -> None:
    """Starts the cluster behind a fixed port now, because an existing suite expects a broker that responds at once."""
    pool = _pool(session.config)
    option = session.config.option
    if (option.klamm_port or option.klamm_registry_port) and not option.collectonly and not pool.is_elsewhere:
        try:
            with _clear_errors():
                pool.start_promised(with_registry=bool(option.klamm_registry_port))
        except pytest.fail.Exception as error:
            raise pytest.UsageError(error.msg) from None


def pytest_collection_finish(session: pytest.Session) -> None:
    """Adopts the topics that the programs under test have created, now that they are all imported."""
    _pool(session.config).adopt_topics()


def _pool(config: pytest.Config) -> KitPool:
    if _POOL not in config.stash:
        try:
            settings = parse_settings(config.getini("klamm_settings"))
            bucket, defaults = config.getini("klamm_bucket"), config.getini("klamm_defaults")
            options = ClusterOptions(*_size(config), settings, bucket=bucket, defaults=defaults)
            topics = parse_topics(config.getini("klamm_topics"))
            variables = parse_variables(config.getini("klamm_env"))
        except (ValueError, TypeError) as error:
            raise pytest.UsageError(f"klamm: {error}") from None
        pool = config.stash[_POOL] = KitPool(options, topics, variables)
        stack = contextlib.ExitStack()
        config.add_cleanup(stack.close)
        stack.callback(pool.close)
        ports = [_option(config, name) or 0 for name in ("klamm_port", "klamm_registry_port")]
        pool.is_elsewhere = any(ports) and os.environ.get(_PORTS_VARIABLE) == str(ports)
        try:
            if (variables or any(ports)) and not pool.is_elsewhere:
                stack.enter_context(_environment({**pool.promise_addresses(*ports), _PORTS_VARIABLE: str(ports)}))
            if _option(config, "klamm_testcontainers"):
                from .container_stand_in import replace_containers

                stack.enter_context(replace_containers(settings))
        except (DeployError, ImportError) as error:
            raise pytest.UsageError(f"klamm: {error}") from None
    return config.stash[_POOL]


def _option(config: pytest.Config, name: str) -> Any:
    # `getoption` does not work before conftest.py is imported, and a worker of xdist gets its options only later.
    value = getattr(config.option, name, None)
    return config.stash.get(_EARLY_OPTIONS, {}).get(name) if value is None or value is False else value


def _size(config: pytest.Config) -> tuple[int, int]:
    brokers = _option(config, "klamm_brokers")
    controllers = _option(config, "klamm_controllers")
    return 3 if brokers is None else brokers, 1 if controllers is None else controllers


@contextlib.contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        for name, value in variables.items():
            if value or name != LOGIN_VARIABLE:
                patch.setenv(name, value)
            else:
                patch.delenv(name, raising=False)
        yield


# --- the kit -----------------------------------------------------------------------------------------------------


@pytest.fixture
def klamm(_klamm_kit: Kit) -> Kit:
    """Provides a running cluster, and the calls to seed it, read it, wait for it and break it.

    See docs/testing/index.md.

    Tests share the cluster. After each, it is healed, and its topics, groups and schemas are deleted. If it
    cannot be healed, pytest warns, and the next test gets a new one.
    """
    return _klamm_kit


@pytest.fixture
def klamm_cluster(_klamm_kit: Kit) -> LocalCluster:
    """Provides `klamm.cluster`."""
    return _klamm_kit.cluster


@pytest.fixture(scope="session")
def klamm_session(pytestconfig: pytest.Config) -> Iterator[Kit]:
    """Provides the kit of `klamm` to a fixture with a wider scope.

    What that fixture creates stays as long as it lives.
    """
    with _clear_errors():
        kit = _pool(pytestconfig).default()
    pytestconfig.stash[_SESSION_KIT] = kit
    with _environment(kit.environment()):
        yield kit


@pytest.fixture
def _klamm_kit(request: pytest.FixtureRequest) -> Iterator[Kit]:
    from ..deploy.machine.node_warnings import log_sizes
    from ..tasks.connection import close_all

    pool = _pool(request.config)
    with contextlib.ExitStack() as stack:
        with _clear_errors():
            options = pool.options
            for mark in reversed(list(request.node.iter_markers("klamm"))):
                options = options.marked(mark.args, mark.kwargs)
            kit = stack.enter_context(pool.acquire(options))
        request.node.stash[KIT] = kit
        request.node.stash[_LOG_SIZES] = log_sizes(kit.cluster.layout.members)
        if options != pool.options and "klamm_session" in request.fixturenames:
            message = "@pytest.mark.klamm gives this test another cluster than the one that its fixtures get from"
            request.node.warn(pytest.PytestWarning(f"{message} klamm_session"))
        stack.enter_context(_environment(kit.environment()))
        stack.enter_context(_only_clusters(kit, request.config.stash.get(_SESSION_KIT, kit)))
        close_all()  # a test without the kit may have connected to another cluster
        stack.callback(close_all)
        with _watching(kit.core.watch):
            yield kit


def _only_clusters(*kits: Kit) -> contextlib.AbstractContextManager[None]:
    """Makes a client without an address fail if it would use any other cluster."""
    from ..client.network.fixture_guard import only_cluster

    addresses = []
    for kit in kits:
        core = kit.core
        addresses += [core.grpc_address, core.kafka_address, core.registry_address, kit.cluster.bootstrap_servers]
    return only_cluster(",".join(addresses), lambda: [url for kit in kits for url in kit.cluster.registry_urls])


@contextlib.contextmanager
def _watching(watch: Watch) -> Iterator[None]:
    """Fails at the end of the block if a check never ran, or has failed out of the test's sight."""
    watch.start()
    try:
        yield
        # Fixtures may check something when they end. A thread may also crash then, because its client is closed.
        if problems := watch.take_problems(with_crashes=False):
            raise pytest.fail.Exception("\n".join(problems), pytrace=False)
    finally:
        watch.stop()


@contextlib.contextmanager
def _clear_errors() -> Iterator[None]:
    """Reports a mistake in the options without a stack trace."""
    from ..proto.errors import KafkaError

    try:
        yield
    except (ValueError, DeployError, KafkaError) as error:
        raise pytest.fail.Exception(f"klamm: {error}", pytrace=False) from None


@pytest.hookimpl(hookwrapper=True)  # not the newer `wrapper`, which pytest 7 does not have
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> Iterator[None]:
    """Keeps what a fixture creates with `klamm_session` until that fixture ends."""
    if fixturedef.scope == "function" or "klamm_session" not in fixturedef.argnames:
        yield
        return
    pool = _pool(request.config)
    with _only_clusters(pool.default()):
        yield
    request.addfinalizer(pool.keep())


# --- the start and the end of a test -----------------------------------------------------------------------------


@pytest.fixture(autouse=True)
def _klamm_test(request: pytest.FixtureRequest) -> Iterator[None]:
    """Points the environment at the test's cluster before the test's other fixtures run."""
    if "_klamm_kit" in request.fixturenames:
        request.getfixturevalue("_klamm_kit")
    with contextlib.ExitStack() as stack:
        if KIT not in request.node.stash and "klamm_session" in request.fixturenames:
            stack.enter_context(_only_clusters(request.getfixturevalue("klamm_session")))
            stack.enter_context(_watching(Watch()))
        yield
        if KIT not in request.node.stash:
            _pool(request.config).note_other_use()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Ends the test's faults before its fixtures end, so that their clients can close."""
    if KIT in item.stash:
        item.addfinalizer(partial(_end_faults, item.stash[KIT]))


def _end_faults(kit: Kit) -> None:
    with contextlib.suppress(DeployError):  # the pool will run into the same error, and replace the cluster
        kit.core.end_faults()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any]:
    """Fails a test for what the kit has found, and adds what the cluster knows to the report of a failed one."""
    if call.excinfo is not None and KIT in item.stash:
        short_traceback.shorten(call.excinfo)
    outcome = yield
    report: pytest.TestReport = outcome.get_result()
    if (kit := item.stash.get(KIT, None)) is None:
        return
    if report.when == "call":
        warned = warning_report.check(item, kit, report)
        if not report.passed:
            kit.core.watch.take_problems(with_crashes=False)  # they may only follow from the failure
        elif reasons := [*kit.core.take_problems(), *warned]:
            report.outcome = "failed"
            report.longrepr = "\n".join(reasons)
            vars(report).pop("wasxfail", None)  # with it, pytest would show a failure and exit with 0
        if report.failed:
            warning_report.move_into_report(item.config, report)
    if report.failed and report.when != "teardown":
        # The error about a crashed program already ends with its output.
        shown = call.excinfo.exconly() if call.excinfo else report.longreprtext
        sections = _sections(item, kit)
        report.sections += [(title, text) for title, text in sections if text and not shown.endswith(f"\n{text}")]


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Shows the warnings about clients of all tests."""
    if lines := list(warning_report.summary(report for kind in terminalreporter.stats.values() for report in kind)):
        terminalreporter.section("Klamm's warnings about clients", yellow=True)
        for line in lines:
            terminalreporter.line(line)


def _sections(item: pytest.Item, kit: Kit) -> Iterator[tuple[str, str]]:
    """Returns the titles and texts for the report of a failed test. Empty ones are left out."""
    from ..deploy.machine.node_warnings import warnings_since

    logged = warnings_since(kit.cluster.layout.members, item.stash[_LOG_SIZES])
    # The warnings about clients have a section of their own.
    yield "Warnings of Klamm's nodes", "\n".join(line for line in logged if " client_warning kind=" not in line)
    yield from kit.core.programs.outputs()
    yield "Requests that Klamm has seen", _timeline(kit)


def _timeline(kit: Kit) -> str:
    try:
        return kit.timeline() or (_NO_REQUESTS if kit.core.programs.all else "")
    except DeployError as error:  # the test's own failure matters more
        return f"They cannot be shown: {error}"
