"""The package's page has links that work, and a release stops while something is missing."""

import re
import runpy

import pytest
from harness.repository import ROOT

PUBLICATION = runpy.run_path(str(ROOT / "deploy" / "release" / "publication.py"))
with_absolute_links = PUBLICATION["with_absolute_links"]
reasons_not_to_release = PUBLICATION["reasons_not_to_release"]

REPOSITORY = "https://github.com/owner/name"
ADDRESSES = {
    "repository": REPOSITORY,
    "documentation": "https://docs.example.org/",
    "image": "ghcr.io/owner/name",
    "chart": "oci://ghcr.io/owner/charts",
    "security_contact": "security@example.org",
}
EMPTY = dict.fromkeys(ADDRESSES, "")
CHANGELOG = "## [Unreleased]\n\n## [1.2.3] - 2030-01-02\n\n### Added\n\n- New.\n\n## [1.2.2] - 2030-01-01\n\n- Old.\n"


@pytest.mark.parametrize(
    ("written", "published"),
    [
        ("[a](docs/a.md#b)", f"[a]({REPOSITORY}/blob/v1.2.3/docs/a.md#b)"),
        ("[`a` and\nb](a.md)", f"[`a` and\nb]({REPOSITORY}/blob/v1.2.3/a.md)"),
        ("[![a](a.gif)](a.md)", f"[![a]({REPOSITORY}/raw/v1.2.3/a.gif)]({REPOSITORY}/blob/v1.2.3/a.md)"),
        ("[a](https://example.org/a) [b](#b) [c](mailto:c@example.org)", None),
        ("`calls[0](argument)`\n```python\ncalls[0](argument)\n```", None),
    ],
)
def test_relative_links_lead_to_the_files_of_the_tag(written: str, published: str | None) -> None:
    assert with_absolute_links(written, REPOSITORY, "1.2.3") == (published or written)


def test_a_build_between_releases_links_to_the_newest_files() -> None:
    assert with_absolute_links("[a](a.md)", REPOSITORY, "1.2.4.dev5+g1234567") == f"[a]({REPOSITORY}/blob/HEAD/a.md)"


def test_the_readme_keeps_no_relative_link() -> None:
    published = with_absolute_links((ROOT / "README.md").read_text(encoding="utf-8"), REPOSITORY, "1.2.3")
    targets = re.findall(r'(?:\]\(|\]: |src="|href=")(\S+)', published)
    assert targets and [each for each in targets if not each.startswith(("https://", "#"))] == []


def test_no_address_is_made_up() -> None:
    assert with_absolute_links("[a](a.md)", "", "1.2.3") == "[a](a.md)"
    assert PUBLICATION["project_urls"](EMPTY) == {}
    assert PUBLICATION["project_urls"](ADDRESSES)["Issues"] == f"{REPOSITORY}/issues"


def test_the_file_has_each_address_empty_or_well_formed() -> None:
    addresses = PUBLICATION["read_addresses"]()
    assert addresses.keys() == ADDRESSES.keys()
    assert [each for each in reasons_not_to_release("v1.2.3", addresses, CHANGELOG) if "fill in" not in each] == []


@pytest.mark.parametrize(
    ("tag", "changed", "said"),
    [
        *(("v1.2.3", {name: ""}, f"fill in {name}") for name in ADDRESSES),
        ("v1.2.3", {"image": "ghcr.io/Owner/name"}, "image does not have the form"),
        ("v1.2.3", {"repository": f"{REPOSITORY}.git"}, "repository does not have the form"),
        ("v1.2", {}, "must look like v1.2.3"),
        ("v1.2.4", {}, "the heading '## [1.2.4]"),
    ],
)
def test_a_release_stops(tag: str, changed: dict[str, str], said: str) -> None:
    [reason] = reasons_not_to_release(tag, ADDRESSES | changed, CHANGELOG)
    assert said in reason


def test_a_section_without_a_date_is_not_released() -> None:
    [reason] = reasons_not_to_release("v1.2.3", ADDRESSES, "## [1.2.3] - not published yet\n\n- New.\n")
    assert "YYYY-MM-DD" in reason


def test_a_release_gets_its_section_of_the_changelog() -> None:
    assert reasons_not_to_release("v1.2.3", ADDRESSES, CHANGELOG) == []
    assert PUBLICATION["release_notes"](CHANGELOG, "1.2.3") == "### Added\n\n- New."
