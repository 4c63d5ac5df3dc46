"""Links that leave docs/ work on the site, with and without the address of the repository."""

import importlib.util
import sys
from pathlib import Path

import pytest
from harness.repository import ROOT

_spec = importlib.util.spec_from_file_location("repository_files", ROOT / "docs" / "site" / "repository_files.py")
_module = sys.modules[_spec.name] = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(_module)

PAGE = "[a](../CONTRIBUTING.md#set-up) [b](../broker/log.py#L3) [c](../examples) [d](../gone.py) `[e](../broker)`"


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for name, text in {
        "docs/page.md": PAGE,
        "CONTRIBUTING.md": "[page](docs/page.md#top), [folder](broker)",
        "broker/log.py": "handlers[0](../examples)\n",
        "examples/README.md": "",
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


def test_without_an_address_the_site_shows_the_files(root: Path) -> None:
    files = _module.RepositoryFiles(root, "")
    assert files.with_site_links(PAGE, "docs/page.md") == (
        "[a](repository/CONTRIBUTING.md#set-up) [b](repository/broker/log.py.md) [c](repository/examples/README.md) "
        "[d](../gone.py) `[e](../broker)`"
    )
    assert files.shown_for(["docs/page.md"]) == {
        "repository/CONTRIBUTING.md": "[page](../page.md#top), [folder](broker.md)",
        "repository/broker.md": "# `broker/`\n\n* [`log.py`](broker/log.py.md)\n",
        "repository/broker/log.py.md": "# `broker/log.py`\n\n`````python\nhandlers[0](../examples)\n`````\n",
        "repository/examples/README.md": "",
    }


def test_with_an_address_only_the_examples_stay_in_the_site(root: Path) -> None:
    files = _module.RepositoryFiles(root, "https://example.org/klamm")
    assert files.with_site_links(PAGE, "docs/page.md") == (
        "[a](https://example.org/klamm/blob/HEAD/CONTRIBUTING.md#set-up) "
        "[b](https://example.org/klamm/blob/HEAD/broker/log.py#L3) [c](repository/examples/README.md) "
        "[d](../gone.py) `[e](../broker)`"
    )
    assert list(files.shown_for(["docs/page.md"])) == ["repository/examples/README.md"]
