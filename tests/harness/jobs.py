"""A plugin of pytest that gives each test to exactly one job of CI. `--job NAME` runs the tests of that job.

A test belongs to the job of its folder, unless `@pytest.mark.job("NAME")` moves it to another. With `keep=2`, the mark
does not apply to the first two cases of a parametrized test. .ci/noxfile.py says when and how each job runs.
"""

from collections.abc import Generator
from functools import cache
from pathlib import Path
from typing import Any, Final

import harness.source  # noqa: F401 - this plugin is loaded before any code of Klamm
import pytest

JOB_OF_FOLDER: Final = {
    "smoke": "quick",
    "unit": "slow",
    "unit/base": "quick",
    "unit/broker": "quick",
    "unit/broker/groups": "slow",
    "unit/broker/kafka/handlers": "slow",
    "unit/broker/shares": "slow",
    "unit/broker/transactions": "slow",
    "unit/client": "quick",
    "unit/cluster": "quick",
    "unit/controller": "quick",
    "unit/node": "quick",
    "unit/operations": "quick",
    "unit/proto": "quick",
    "unit/transport": "quick",
    "docs": "slow",
    "docs/readme": "readme",
    "drills": "drills",
    "harness": "slow",
    "packaging": "slow",
    "packaging/containers": "containers",
    "packaging/kubernetes": "kubernetes",
    "simulator": "simulator",
    "benchmarks": "tools",
    "campaigns": "tools",
    "contract": "clients",
    "contract/processors": "processors",
    "integration/cluster": "cluster",
    "integration/console": "console",
    "integration/network": "network",
    "integration/operations": "operations",
    "integration/power": "power",
    "integration/queues": "queues",
    "integration/recovery": "recovery",
    "integration/schemas": "schemas",
    "integration/sdk": "sdk",
    "integration/security": "security",
    "integration/tables": "tables",
    "integration/tasks": "tasks",
    "integration/testing": "testing",
}
"""The folders are below tests/. The innermost one that contains a file decides."""

JOBS_WITHOUT_A_FOLDER: Final = ("lint", "main-paths", "long", "compiled", "java", "site", "workflows")
JOBS: Final = sorted({*JOB_OF_FOLDER.values(), *JOBS_WITHOUT_A_FOLDER})

_CASE_NUMBER: Final = pytest.StashKey[int]()


def job_of(item: pytest.Item) -> str:
    """Returns the job of a test. The mark of a case wins over that of its function, and that over its file's."""
    case_number = item.stash.get(_CASE_NUMBER, 0)
    for node in item.iter_parents():
        for mark in reversed(node.own_markers):
            if mark.name == "job" and case_number >= mark.kwargs.get("keep", 0):
                return mark.args[0] if mark.args else ""
    return _job_of_folder(item.path, item.config.rootpath)


def _job_of_folder(file: Path, root: Path) -> str:
    for folder in file.relative_to(root / "tests").parents:
        if job := JOB_OF_FOLDER.get(folder.as_posix()):
            return job
    raise pytest.UsageError(f"No job would run {file}. Move it into a folder that tests/harness/jobs.py lists.")


@cache
def _may_have_tests_of(job: str, file: Path, root: Path) -> bool:
    """Decides without importing the file, which takes time and may need packages that the job does not install."""
    return _job_of_folder(file, root) == job or f'mark.job("{job}"' in file.read_text(encoding="utf-8")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--job", choices=JOBS, help="run only the tests of this job of CI; see tests/README.md")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "job(name, keep=0): this job of CI runs the test, except its first `keep` cases")


def pytest_collect_directory(path: Path, parent: pytest.Collector) -> pytest.Dir | None:
    """The root is the package klamm. pytest would import it a second time, by the name of the clone's folder."""
    return pytest.Dir.from_parent(parent, path=path) if path == parent.config.rootpath else None


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    job = config.getoption("--job")
    if job is None or not collection_path.is_relative_to(config.rootpath / "tests"):
        return None
    paths = collection_path.rglob("*.py") if collection_path.is_dir() else [collection_path]
    files = (path for path in paths if any(map(path.match, config.getini("python_files"))))
    is_needed = any(_may_have_tests_of(job, file, config.rootpath) for file in files)
    return None if is_needed else True


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, object, object]:
    """Numbers the cases of a test before they are shuffled."""
    cases = yield
    if isinstance(cases, list):
        for number, case in enumerate(cases):
            case.stash[_CASE_NUMBER] = number
    return cases


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected_job = config.getoption("--job")
    if selected_job is None:
        return
    selected: list[pytest.Item] = []
    others: list[pytest.Item] = []
    for item in items:
        job = job_of(item)
        if job not in JOBS or not _may_have_tests_of(job, item.path, config.rootpath):
            raise pytest.UsageError(
                f'No job would run {item.nodeid}. Write `pytest.mark.job("NAME")` in its own file, '
                f"with one of these names: {', '.join(JOBS)}."
            )
        (selected if job == selected_job else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = selected


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any, error: object) -> None:
    """Fails the run if a worker has died. If that happens while it collects, pytest-xdist runs no test, and succeeds
    (its issue 814).
    """
    if error:
        node.config.pluginmanager.get_plugin("session").testsfailed += 1
