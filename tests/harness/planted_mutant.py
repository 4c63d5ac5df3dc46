"""A plugin of pytest that plants a bug during each test: `pytest -p harness.planted_mutant --mutant NAME FILE`."""

from collections.abc import Iterator

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--mutant", metavar="NAME", help="the bug to plant")


@pytest.fixture(autouse=True)
def _planted_mutant(pytestconfig: pytest.Config) -> Iterator[None]:
    from simulator.mutants import MUTANTS_BY_NAME  # it uses Hypothesis, which forbids that while plugins are loaded

    with MUTANTS_BY_NAME[pytestconfig.getoption("--mutant")].planted():
        yield
