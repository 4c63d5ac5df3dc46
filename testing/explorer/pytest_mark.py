"""The mark `klamm_explore`, as a part of Klamm's plugin for pytest. docs/testing/explorer.md describes it.

Every session of pytest loads this module, so the explorer itself is imported only for a test with the mark.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from .board import Board
    from .options import Options

MARK: Final = "klamm_explore"
_SUMMARY: Final = "klamm_exploration"
"""The attribute of a report that holds the summary. Reports are what the workers of pytest-xdist send back."""
_TIMEOUT: Final = pytest.StashKey[Any]()
_BOARDS: Final = "klamm_boards"
"""The key, in the input of a worker of pytest-xdist, of the folder in which the workers share their plans."""
_FOLDER: Final = pytest.StashKey[str]()
_BUSY: Final = pytest.StashKey[contextlib.ExitStack]()  # holds a lock until a worker has run its own tests
_HELPS: Final = pytest.StashKey[bool]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the options that hold for all tests with the mark."""
    parser.getgroup("klamm").addoption(
        "--klamm-explore-seconds",
        type=float,
        metavar="SECONDS",
        help=f"the budget of each test with the mark {MARK}, instead of its own; 0 runs it once, without faults",
    )
    parser.getgroup("klamm").addoption(
        "--klamm-explore-keep-going",
        action="store_true",
        help=f"continue the search of each test with the mark {MARK} after a failure, and list each cause",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Declares the mark."""
    config.addinivalue_line(
        "markers",
        f"{MARK}(seconds=60, runs=None, seeds=20, seed=0, outage_seconds=12, only=(), skip=(), also=(), "
        "clients=(), inputs=(), keep_going=False, share=True): "
        "run the test again and again with faults, and report the smallest one that makes it fail. "
        "`seconds` or `runs` is the budget; `runs` alone has no time limit, and shrinking a failure may take longer. "
        "`seeds` is the number of mixtures of faults, and `seed` the seed of the first. "
        "`outage_seconds` is how long a reader and a writer get no answer. "
        "`only`, `skip` and `also` name kinds of faults (docs/testing/explorer.md). "
        "`clients` are the client ids whose requests are hit; by default all. "
        "`inputs` are topics that the test fills with its own producer: they get bad records, and it gets no faults. "
        "`keep_going` continues after a failure. With `share`, idle workers of pytest-xdist run a part of the plan",
    )


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Gives all workers of pytest-xdist the same folder."""
    import tempfile

    if _FOLDER not in node.config.stash:
        folder = tempfile.TemporaryDirectory(prefix="klamm-explorer-", ignore_cleanup_errors=True)
        node.config.add_cleanup(folder.cleanup)
        node.config.stash[_FOLDER] = folder.name
    node.workerinput[_BOARDS] = node.config.stash[_FOLDER]


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Shows that this worker may still begin a search. No worker gets a test before all have collected theirs."""
    if (folder := _folder(session.config)) and any(item.get_closest_marker(MARK) for item in session.items):
        from .board import locked

        stack = session.stash[_BUSY] = contextlib.ExitStack()
        stack.enter_context(locked(folder / f"busy-{_worker(session.config)}"))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtestloop(session: pytest.Session) -> Iterator[None]:
    """Lets a worker that has no tests left help with the searches of the others."""
    yield
    if _BUSY not in session.stash or (folder := _folder(session.config)) is None:
        return
    from ...deploy.machine.polling import pause
    from .board import is_locked

    session.stash[_BUSY].close()
    boards = {item: board for item in session.items if (board := _board_of(item))}
    while boards and not (session.shouldfail or session.shouldstop) and any(map(is_locked, folder.glob("busy-*"))):
        if item := next((item for item, board in boards.items() if board.is_open), None):
            del boards[item]
            item.stash[_HELPS] = True
            item.ihook.pytest_runtest_protocol(item=item, nextitem=None)  # through the hook, which plugins wrap
        pause(0.05)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Explores a test with the mark, and reports it as one test."""
    try:
        options = _options_of(item)
    except ValueError:
        return None  # the usual protocol reports it, through the hook below
    if options is None:
        return None
    from .pytest_runner import explore_item, help_with_item

    timeout = item.stash.get(_TIMEOUT, None)
    board = _board_of(item)
    if board is not None and _HELPS in item.stash:
        help_with_item(item, options, timeout, board, _worker(item.config))
        return True
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    reports, summary = explore_item(item, nextitem, options, timeout, board)
    setattr(reports[-1], _SUMMARY, summary)
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fails a test whose mark is wrong, or which this version of pytest cannot explore."""
    try:
        _options_of(item)
    except ValueError as error:
        raise pytest.fail.Exception(f"@pytest.mark.{MARK}: {error}", pytrace=False) from None


@pytest.hookimpl(tryfirst=True, optionalhook=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> None:
    """Notes the limit of pytest-timeout, which then holds for each run instead of for all together."""
    item.stash[_TIMEOUT] = settings


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Says for each explored test what was tried."""
    reports = [
        report for group in terminalreporter.stats.values() for report in group if getattr(report, _SUMMARY, None)
    ]
    if reports:
        terminalreporter.section("Klamm's explorer")
    for report in reports:
        terminalreporter.line(f"{report.nodeid}: " + "\n  ".join(getattr(report, _SUMMARY)))


def _folder(config: pytest.Config) -> Path | None:
    """Returns None without pytest-xdist, on another machine, and if each worker runs all tests."""
    given = getattr(config, "workerinput", {})
    is_each = not {"each", "--dist=each"}.isdisjoint(given.get("mainargv", ()))
    return Path(given[_BOARDS]) if _BOARDS in given and Path(given[_BOARDS]).is_dir() and not is_each else None


def _worker(config: Any) -> str:
    return str(config.workerinput["workerid"])


def _board_of(item: pytest.Item) -> Board | None:
    with contextlib.suppress(ValueError):
        if (folder := _folder(item.config)) and (options := _options_of(item)) and options.share and options.seconds:
            from .board import Board
            from .pytest_runner import key_of

            return Board(folder / key_of(item))
    return None


def _options_of(item: pytest.Item) -> Options | None:
    mark = item.get_closest_marker(MARK)
    if mark is None:
        return None
    from . import pytest_names
    from .options import read_options

    if mark.args:
        raise ValueError("its arguments need names, as in seconds=30")
    if "_klamm_kit" not in getattr(item, "fixturenames", ()):
        raise ValueError("the test must use the fixture klamm")
    pytest_names.check(item)
    given = dict(mark.kwargs)
    if (seconds := item.config.getoption("--klamm-explore-seconds")) is not None:
        given |= {"seconds": seconds, "runs": None}
    if item.config.getoption("--klamm-explore-keep-going"):
        given["keep_going"] = True
    return read_options(**given)
