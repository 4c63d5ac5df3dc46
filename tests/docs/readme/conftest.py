"""Fixtures of the tests of the README's commands."""

from collections.abc import Iterator
from contextlib import closing

import pytest
from docs.readme.terminal import Terminal


@pytest.fixture
def terminal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    """A terminal in a new clone."""
    with closing(Terminal(tmp_path_factory.mktemp("readme"))) as opened:
        yield opened
