"""Asks PyPI, with pip-audit, whether a package of the container image has a known vulnerability.

Exit code 0: none is known. 1: one is. 2: nothing is known, because no advisories can be had here. With
`--allow-offline`, that last case is said as loudly, but ends with 0.

pip-audit alone would not do. Behind a cache of packages that has no advisories, it prints "No known vulnerabilities
found" and ends with 0. So it is first asked about a version that is known to be vulnerable.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parents[3]
LOCKS: Final = tuple(ROOT / "deploy" / "image" / f"{kind}requirements.txt" for kind in ("", "build-", "compile-"))
VULNERABLE: Final = "jinja2==3.1.0"  # CVE-2024-22195 and others
_PIP_AUDIT: Final = (Path(sys.executable).with_name("uv"), "tool", "run", "--quiet", "--from=pip-audit>=2.9")

type Package = dict[str, Any]
"""An entry of pip-audit's report: `name`, and either `version` and `vulns`, or `skip_reason`."""


def pip_audit(requirements: str) -> list[Package]:
    """The report about these pinned packages. Empty if there is none; the reason is printed."""
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as file:
        file.write(requirements)
        file.flush()
        command = [*_PIP_AUDIT, "pip-audit", "--disable-pip", "--no-deps", "--format=json", "-r", file.name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if not done.stdout.strip():
        print("pip-audit has failed:", done.stderr.strip().rpartition("\n")[2])
        return []
    packages: list[Package] = json.loads(done.stdout)["dependencies"]
    return packages


def main(arguments: Sequence[str], ask: Callable[[str], list[Package]] = pip_audit) -> int:
    """Prints the verdict; returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--allow-offline", action="store_true", help="exit with 0 if no advisories are available")
    allow_offline = parser.parse_args(arguments).allow_offline
    if not any(package.get("vulns") for package in ask(VULNERABLE)):
        print(
            f"NOT AUDITED: no advisories can be had here, not even those for {VULNERABLE}. The packages of the image "
            "may have known vulnerabilities. Run the audit on a machine that reaches pypi.org."
        )
        return 0 if allow_offline else 2
    reports = [ask(lock.read_text()) for lock in LOCKS]
    packages = [package for report in reports for package in report]
    problems = [f"{each['name']} was not audited: {each['skip_reason']}" for each in packages if "vulns" not in each]
    problems += [f"{lock.name} was not audited" for lock, report in zip(LOCKS, reports, strict=True) if not report]
    problems += [
        f"{each['name']} {each['version']} has {found['id']}; fixed in: {', '.join(found['fix_versions']) or 'none'}"
        for each in packages
        for found in each.get("vulns", ())
    ]
    print("\n".join(problems) or f"No vulnerability is known in the {len(packages)} packages of the image.")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
