"""A virtual environment for Django sites. Django 6 needs Python 3.12 or newer, while Klamm's own may have 3.11."""

from __future__ import annotations

import runpy
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Final

from harness.repository import ROOT

_UV: Final = Path(sys.executable).with_name("uv")
_NEWER: Final = ("3.12", "3.13", "3.14", "3.15")
_TOOLS: Final = (
    "gunicorn",
    "numpy",
    "opentelemetry-exporter-otlp",
    "psycopg[binary,pool]",
    "pytest-django",
    "redis",
    "sentry-sdk",
)


class NoPythonForDjangoError(Exception):
    """No Python is new enough for Django. The message is a reason to skip a test."""


def create_django_environment(folder: Path) -> Path:
    """Creates an environment with Django and this checkout of Klamm inside the folder, and returns its path.

    :raises NoPythonForDjangoError: there is no suitable Python, and none can be installed
    """
    environment = folder / "venv"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    packages = [*project["dependencies"], *project["optional-dependencies"]["django"], *_TOOLS]
    subprocess.run([_UV, "--quiet", "venv", "--python", _python(folder), environment], check=True)
    subprocess.run([_UV, "--quiet", "pip", "install", "--python", environment, *packages], check=True)
    [installed] = environment.glob("lib/python*/site-packages")
    (installed / "klamm").symlink_to(ROOT)
    return environment


def _python(folder: Path) -> Path:
    if sys.version_info >= (3, 12):
        return Path(sys.executable)

    # Only pytest can import this script. Campaigns do not have tests/packaging on their path.
    find_python = runpy.run_path(str(ROOT / "tests" / "packaging" / "versions" / "run.py"))["find_python"]
    for version in _NEWER:
        if found := find_python(version):
            return Path(found)

    if not shutil.which("micromamba"):
        raise NoPythonForDjangoError("Django 6 needs Python 3.12 or newer, or micromamba to install it")
    prefix = folder / "python"
    options = ["--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
    subprocess.run(["micromamba", "create", *options, "--prefix", prefix, "python=3.12"], check=True)
    return prefix / "bin" / "python"
