"""The drills need Prometheus's tools."""

import shutil

import pytest


@pytest.fixture(autouse=True)
def needs_promtool() -> None:
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed")
