"""Updates the versions and hashes of the image's packages and the release's tools, so that they fit pyproject.toml."""

import argparse
import runpy
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[3]
RELEASE_TOOLS: Final = ("build>=1.4", "cibuildwheel~=4.2", "twine")
# Without a header and annotations, a lock does not name the index that this machine uses.
_OPTIONS: Final = "--quiet --universal --python-version 3.14 --generate-hashes --no-header --no-annotate"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--upgrade", action="store_true", help="take the newest version of every package")
    upgrade = ["--upgrade"] if parser.parse_args().upgrade else []
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    extras, to_build = settings["project"]["optional-dependencies"], settings["build-system"]["requires"]
    mypy_series = runpy.run_path(str(ROOT / "compiled" / "build.py"))["MYPY_SERIES"]
    to_run = settings["project"]["dependencies"]
    locks = {
        "image/requirements.txt": [*to_run, *extras["console"], *extras["registry"]],
        "image/build-requirements.txt": to_build,
        "image/compile-requirements.txt": [*to_build, f"mypy~={mypy_series}.0"],
        "release/tool-requirements.txt": [*to_build, *RELEASE_TOOLS],
        "release/site-requirements.txt": extras["docs"],
    }
    for name, requirements in locks.items():
        command = [Path(sys.executable).with_name("uv"), "pip", "compile", *_OPTIONS.split(), *upgrade, "-"]
        output = ROOT / "deploy" / name
        subprocess.run([*command, "--output-file", output], input="\n".join(requirements), text=True, check=True)


if __name__ == "__main__":
    main()
