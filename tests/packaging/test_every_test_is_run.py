"""No test is left out: `make test` runs the quick ones, `make test-all` all, and the few others have targets."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MAKEFILE = (ROOT / "Makefile").read_text(encoding="utf-8")


def recipe(target: str) -> str:
    """The commands of a target of the Makefile."""
    [commands] = re.findall(rf"^{target}: dev .*\n((?:\t.*\n)+)", MAKEFILE, re.MULTILINE)
    return commands.strip()


def test_make_test_all_selects_no_folder_and_no_mark() -> None:
    assert recipe("test-all") == "$(PYTEST) $(if $(AFTER_TEST),--without-quick-tests)"
    assert "\nPYTEST = $(BIN)/python -m pytest $(PYTEST_WORKERS)\n" in MAKEFILE
    [options] = re.findall(r"^PYTEST_WORKERS = (.*)", MAKEFILE, re.MULTILINE)
    assert not re.search(r"tests|-[mk] |--(deselect|ignore)", options)


def test_ci_leaves_out_of_test_all_only_what_it_has_run_with_make_test() -> None:
    conftest = (ROOT / "tests" / "conftest.py").read_text(encoding="utf-8")
    assert '\nQUICK_FOLDERS = ("smoke", "unit")\n' in conftest
    assert recipe("test") == '$(PYTEST) tests/smoke tests/unit -m "not slow" --durations 10'
    assert "\nstep make test\nstep make test-all AFTER_TEST=1\n" in (ROOT / ".ci" / "run").read_text(encoding="utf-8")


def test_a_file_with_tests_is_collected_or_has_a_target_of_its_own() -> None:
    has_tests = re.compile(r"^(async )?def test_|^class Test[A-Z]", re.MULTILINE)
    not_collected = [
        str(path.relative_to(ROOT))
        for path in (ROOT / "tests").rglob("*.py")
        if not path.name.startswith("test_") and has_tests.search(path.read_text(encoding="utf-8"))
    ]
    assert "tests/docs/readme/compiled_install.py" in not_collected
    started_by_a_test = ["tests/packaging/imitation/windows/clients.py"]  # test_like_windows.py
    assert [path for path in not_collected if path not in MAKEFILE] == started_by_a_test
