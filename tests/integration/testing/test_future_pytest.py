"""A version of pytest that lacks a private name breaks the explorer, and nothing else."""

import re
import shutil
from pathlib import Path

import _pytest
import pytest
from harness.sample_project import run_pytest

TESTS = """
import pytest

class TestShop:
    @pytest.mark.klamm_explore
    def test_explored(self, klamm):
        klamm.topic("orders")

def test_with_the_kit(klamm):
    klamm.topic("orders").seed([1])
    klamm.assert_exactly_once([1], "orders")
"""


@pytest.mark.parametrize("name", ["runtestprotocol", "_setupstate", "teardown_exact", "_report_sections", "_instance"])
def test_only_the_explorer_fails_if_a_name_is_gone(tmp_path: Path, name: str) -> None:
    # `python -m pytest` imports the copy in its working directory.
    copy = shutil.copytree(Path(_pytest.__file__).parent, tmp_path / "_pytest")
    for path in copy.rglob("*.py"):
        source, count = re.subn(rf"\b{name}\b", f"{name}_renamed", path.read_text(encoding="utf-8"))
        if count:
            path.write_text(source, encoding="utf-8")
    (tmp_path / "test_shop.py").write_text(TESTS)

    output = run_pytest(tmp_path, "1 passed, 1 error", "--klamm-brokers", "1", "test_shop.py")

    assert "ERROR test_shop.py::TestShop::test_explored" in output
    assert re.search(rf"{name}.* install an older pytest", output)
