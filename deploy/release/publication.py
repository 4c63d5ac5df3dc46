"""What the package and a release take from publication.toml. This folder is not a part of the package.

setup.py gets the package's URLs and description here. The release workflow runs `publication.py TAG`, which stops it
if something is missing, and `publication.py TAG --notes`. Only the standard library is installed at that time.
"""

import argparse
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
FORMS: Final = {
    "repository": r"https://github\.com/[\w.-]+/[\w.-]+(?<!\.git)",
    "documentation": r"https://\S+",
    "image": r"ghcr\.io(/[a-z0-9._-]+){2,}",
    "chart": r"oci://ghcr\.io(/[a-z0-9._-]+)+",
    "security_contact": r"https://\S+|\S+@\S+",
}
"""The release workflow can only log in to GitHub's registry, which does not allow capital letters."""

_RELEASE: Final = r"\d+\.\d+\.\d+"
"""These are the only versions that pip, Helm and Docker all spell the same way."""
_CODE_OR_LINK: Final = re.compile(
    r"^```.*?^```$|`[^`]+`|(?P<opening>!\[[^\]]*\]|\])\((?!\w+:|#)(?P<path>[^)\s]+)\)", re.DOTALL | re.MULTILINE
)


def read_addresses() -> dict[str, str]:
    """Returns the table `addresses`. An address that is not known yet is empty."""
    return dict(tomllib.loads((ROOT / "publication.toml").read_text(encoding="utf-8"))["addresses"])


def project_urls(addresses: Mapping[str, str]) -> dict[str, str]:
    """Returns the links beside the package's page, as far as they are known."""
    urls = {"Documentation": addresses["documentation"]} if addresses["documentation"] else {}
    if repository := addresses["repository"]:
        urls |= {
            "Source": repository,
            "Issues": f"{repository}/issues",
            "Changelog": f"{repository}/blob/HEAD/CHANGELOG.md",
        }
    return urls


def with_absolute_links(readme: str, repository: str, version: str) -> str:
    """Returns the README for a package page, where relative links are dead.

    Those of a release lead to the files of its tag.
    """
    revision = f"v{version}" if re.fullmatch(_RELEASE, version) else "HEAD"

    def absolute(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        view = "raw" if match["opening"].startswith("!") else "blob"
        return f"{match['opening']}({repository}/{view}/{revision}/{match['path']})"

    return _CODE_OR_LINK.sub(absolute, readme) if repository else readme


def release_notes(changelog: str, version: str) -> str:
    """Returns the changelog's section about a version; empty if there is none."""
    heading = rf"^## \[?{re.escape(version)}\]? - \d{{4}}-\d\d-\d\d$"
    section = re.search(rf"{heading}(.*?)(?=^## |\Z)", changelog, re.DOTALL | re.MULTILINE)
    return section[1].strip() if section else ""


def reasons_not_to_release(tag: str, addresses: Mapping[str, str], changelog: str) -> list[str]:
    """Returns the problems that must be fixed before this tag can be released."""
    reasons = []
    for name, form in FORMS.items():
        if not addresses.get(name):
            reasons.append(f"publication.toml: fill in {name}")
        elif not re.fullmatch(form, addresses[name]):
            reasons.append(f"publication.toml: {name} does not have the form that its comment shows")
    if not re.fullmatch(f"v{_RELEASE}", tag):
        reasons.append(f"the tag must look like v1.2.3, not {tag}")
    elif not release_notes(changelog, tag[1:]):
        reasons.append(f"CHANGELOG.md: give the first section the heading '## [{tag[1:]}] - YYYY-MM-DD'")
    return reasons


def main() -> None:
    parser = argparse.ArgumentParser(description="Check that a tag can be released, and print NAME=VALUE for its jobs.")
    parser.add_argument("tag")
    parser.add_argument("--notes", action="store_true", help="print the release notes instead")
    arguments = parser.parse_args()
    addresses = read_addresses()
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    if reasons := reasons_not_to_release(arguments.tag, addresses, changelog):
        raise SystemExit("\n".join(reasons))
    version = arguments.tag[1:]
    if arguments.notes:
        print(with_absolute_links(release_notes(changelog, version), addresses["repository"], version))
    else:
        print(f"version={version}\nimage={addresses['image']}\nchart={addresses['chart']}")


if __name__ == "__main__":
    main()
