"""Each program in examples/ is run by a test, and listed in examples/README.md."""

import re

from harness.repository import ROOT

EXAMPLES = ROOT / "examples"
# These are projects with tests of their own, which test_explorer.py and test_django.py in tests/integration run.
PROJECTS = ("shop/", "django_site/")
FILES = (path.relative_to(EXAMPLES).as_posix() for path in EXAMPLES.rglob("*.py"))
PROGRAMS = {name for name in FILES if not name.startswith(PROJECTS)}


def test_a_test_runs_each_example() -> None:
    tests = (ROOT / "tests" / "integration" / "sdk" / "test_examples.py").read_text(encoding="utf-8")
    assert set(re.findall(r'\bexample\("([^"]+)"\)', tests)) == PROGRAMS


def test_the_readme_lists_each_example() -> None:
    assert set(re.findall(r"\]\(([^)]+\.py)\)", (EXAMPLES / "README.md").read_text(encoding="utf-8"))) == PROGRAMS
