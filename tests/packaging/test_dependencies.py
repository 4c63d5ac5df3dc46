"""The image's lock fits pyproject.toml, and the audit never calls packages safe that it knows nothing about."""

import re
import tomllib
from importlib import metadata
from typing import Any

import pytest
from dependencies.audit import LOCKS, ROOT, VULNERABLE, main
from dependencies.lock import RELEASE_TOOLS
from klamm.compiled.build import MYPY_SERIES
from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

PIN = re.compile(r"([a-z0-9-]+)==(\S+)(?: ;[^\\/:]+)?(?: \\\n +--hash=sha256:[0-9a-f]{64})+\n")
PERMISSIVE = re.compile(r"\b(Apache|BSD|ISC|MIT|PSF)\b")
SAFE = {"name": "rich", "version": "15.0", "vulns": []}
UNSAFE = {"name": "jinja2", "version": "3.1.0", "vulns": [{"id": "CVE-2024-22195", "fix_versions": ["3.1.3"]}]}
UNKNOWN = {"name": "jinja2", "skip_reason": "not found"}


def test_the_locks_have_only_pins_with_hashes_and_all_that_the_project_needs() -> None:
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    extras = settings["project"]["optional-dependencies"]
    to_run = settings["project"]["dependencies"] + extras["console"] + extras["registry"]
    to_build = settings["build-system"]["requires"]
    to_compile = [*to_build, f"mypy~={MYPY_SERIES}.0"]
    locks = dict(zip(LOCKS, (to_run, to_build, to_compile), strict=True))
    locks[ROOT / "deploy/release/tool-requirements.txt"] = [*to_build, *RELEASE_TOOLS]
    locks[ROOT / "deploy/release/site-requirements.txt"] = extras["docs"]
    for lock, needed in locks.items():
        text = lock.read_text()
        assert PIN.sub("", text) == "", "no option and no address of an index"
        pinned = dict(PIN.findall(text))
        for each in map(Requirement, needed):
            assert each.specifier.contains(pinned.get(canonicalize_name(each.name), "0")), (
                f"{each}: run dependencies/lock.py"
            )


def test_the_image_has_only_permissive_licenses_and_those_that_the_security_policy_names() -> None:
    others = {}
    for name, marker in re.findall(r"^([a-z0-9-]+)==\S+(?: ; (.+))? \\$", LOCKS[0].read_text(), re.MULTILINE):
        if not marker or Marker(marker).evaluate():
            facts = metadata.metadata(name)
            classifiers = [each for each in facts.get_all("Classifier", ()) if each.startswith("License ::")]
            declared = facts.get_all("License-Expression") or facts.get_all("License") or classifiers or ["unknown"]
            if not all(PERMISSIVE.search(part) for each in declared for part in each.split(" AND ")):
                others[name] = declared
    assert others == {"crc32c": ["LGPL-2.1-or-later"]}
    assert re.search(r"crc32c.*LGPL-2\.1-or-later", (ROOT / "SECURITY.md").read_text())


def test_only_the_packages_that_the_guide_names_have_an_upper_bound() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = (
        each
        for name, group in project["optional-dependencies"].items()
        if name not in ("dev", "docs")
        for each in group
    )
    needed = map(Requirement, (*project["dependencies"], *extras))
    bounded = {each.name for each in needed if any(part.operator not in (">=", "!=") for part in each.specifier)}
    assert bounded == {"aiokafka", "chartkick", "dramatiq", "kio", "pyiceberg", "pysyncobj"}
    assert all(name in (ROOT / "docs/contributing/dependencies.md").read_text() for name in bounded)


@pytest.mark.parametrize(
    ("of_vulnerable", "of_lock", "arguments", "code", "said"),
    [
        ([UNSAFE], [SAFE], [], 0, "No vulnerability is known"),
        ([UNSAFE], [SAFE, UNSAFE], ["--allow-offline"], 1, "jinja2 3.1.0 has CVE-2024-22195; fixed in: 3.1.3"),
        ([UNSAFE], [SAFE, UNKNOWN], ["--allow-offline"], 1, "jinja2 was not audited"),
        ([UNSAFE], [], [], 1, "requirements.txt was not audited"),
        ([UNKNOWN], [UNKNOWN], [], 2, "NOT AUDITED"),
        ([SAFE], [SAFE], [], 2, "NOT AUDITED"),
        ([], [], ["--allow-offline"], 0, "NOT AUDITED"),
    ],
)
def test_the_verdict_of_the_audit(
    of_vulnerable: list[Any],
    of_lock: list[Any],
    arguments: list[str],
    code: int,
    said: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(arguments, lambda asked: of_vulnerable if asked == VULNERABLE else of_lock) == code
    assert capsys.readouterr().out.startswith(said)
