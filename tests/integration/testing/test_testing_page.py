"""The files of docs/testing/index.md are one project, whose tests pass without a warning."""

from importlib.util import find_spec

import pytest
from harness.sample_project import write_files
from harness.samples import sample
from klamm.testing import AsyncGroup, AsyncKit, AsyncTopic, Group, Kit, Topic

pytest_plugins = ["pytester"]

NEEDS = {"test_events.py": "django", "test_api.py": "fastapi"}


def public(kind: type) -> set[str]:
    return {name for name in vars(kind) if not name.startswith("_")}


def test_the_examples_pass(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    write_files(
        pytester.path,
        sample("testing-thread"),
        sample("testing-pyproject"),
        sample("testing-django-settings"),
        sample("testing-django-events"),
        sample("testing-django-test"),
        sample("testing-fastapi-app"),
        sample("testing-fastapi-test"),
        sample("testing-async", {"mark.asyncio": "mark.anyio"}),
    )
    missing = [name for name, module in NEEDS.items() if find_spec(module) is None]
    for name in missing:
        (pytester.path / name).unlink()
    pytester.makeconftest("import pytest\nanyio_backend = pytest.fixture(lambda: 'asyncio', name='anyio_backend')")
    # This and anyio stand in for pytest-django and pytest-asyncio, which would take part in all other tests too.
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    result = pytester.runpytest_subprocess("--klamm-warnings=error")
    result.assert_outcomes(passed=4 - len(missing))
    if missing:
        pytest.skip(f"the other examples pass, but these need the extra `dev`: {missing}")


@pytest.mark.parametrize(("blocking", "twin"), [(Topic, AsyncTopic), (Group, AsyncGroup)])
def test_each_call_is_documented_and_has_a_twin(blocking: type, twin: type) -> None:
    assert public(blocking) == public(twin)
    assert {name for name in public(blocking) if not getattr(blocking, name).__doc__} == set()


def test_each_call_of_the_kit_that_waits_has_a_twin() -> None:
    never_wait = {"bootstrap_servers", "grpc_bootstrap_servers", "client_settings", "environment", "unfired_faults"}
    assert public(Kit) - public(AsyncKit) - never_wait <= {"attach", "bad_record", "start", "close"}
