"""Before 8.4.2, pytest evaluates the annotations of fixtures. An error there ends every run of any project."""

import inspect

import pytest
from klamm.testing import pytest_plugin
from klamm.testing.explorer import pytest_mark


@pytest.mark.parametrize("plugin", [pytest_plugin, pytest_mark], ids=["fixtures", "explorer"])
def test_older_versions_of_pytest_can_read_the_signatures_of_fixtures_and_hooks(plugin):
    functions = [
        inspect.unwrap(value)
        for name, value in vars(plugin).items()
        if name.startswith(("klamm", "_klamm", "pytest_")) and callable(value)
    ]
    assert functions
    for function in functions:
        inspect.signature(function)
