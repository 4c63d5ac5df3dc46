"""Every code sample of the documentation has a name, and a test that asks for it (tests/harness/samples.py)."""

import functools
import re
import tomllib
from collections import Counter
from pathlib import Path

import pytest
from harness.repository import ROOT
from harness.samples import all_samples, samples_of, written_pages

NOT_CODE = {"text", "mermaid"}


@functools.cache
def names_in_tests() -> set[str]:
    sources = (path.read_text(encoding="utf-8") for path in (ROOT / "tests").rglob("*.py"))
    return {name for text in sources for name in re.findall(r'\bsample\(\s*"([\w-]+)"', text)}


@pytest.mark.parametrize("page", written_pages(), ids=lambda page: page.name)
def test_a_test_asks_for_each_sample(page: Path) -> None:
    code = [each for each in samples_of(page) if each.language not in NOT_CODE]
    assert [each.text for each in code if each.name is None] == [], "these need a line <!-- sample: NAME --> above them"
    assert [each.name for each in code if each.name not in names_in_tests()] == [], 'no test calls sample("NAME")'


def test_no_two_samples_have_the_same_name() -> None:
    counts = Counter(each.name for each in all_samples() if each.name)
    assert [name for name, count in counts.items() if count > 1] == []


def test_a_sample_in_a_list_is_found_with_its_name(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("1. Run:\n\n    <!-- sample: up -->\n    ```shell\n    klamm up\n    ```\n\n```python\npass\n```\n")
    assert [each[1:] for each in samples_of(page)] == [("up", "shell", "klamm up\n"), (None, "python", "pass\n")]


def test_the_install_page_names_every_extra() -> None:
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["optional-dependencies"]
    rows = re.findall(r"^\| (`.*?) \|", (ROOT / "docs" / "install.md").read_text(encoding="utf-8"), re.MULTILINE)
    assert sorted(re.findall(r"\w+", " ".join(rows))) == sorted(extras)
