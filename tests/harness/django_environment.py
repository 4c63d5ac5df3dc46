"""A virtual environment for Django sites."""

import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Final

from harness.repository import ROOT

_UV: Final = Path(sys.executable).with_name("uv")
_TOOLS: Final = (
    "gunicorn",
    "numpy",
    "opentelemetry-exporter-otlp",
    "psycopg[binary,pool]",
    "pytest-django",
    "redis",
    "sentry-sdk",
)


def create_django_environment(folder: Path) -> Path:
    """Creates an environment with Django and this checkout of Klamm inside the folder, and returns its path."""
    environment = folder / "venv"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    packages = [*project["dependencies"], *project["optional-dependencies"]["django"], *_TOOLS]
    subprocess.run([_UV, "--quiet", "venv", "--python", sys.executable, environment], check=True)
    subprocess.run([_UV, "--quiet", "pip", "install", "--python", environment, *packages], check=True)
    [installed] = environment.glob("lib/python*/site-packages")
    (installed / "klamm").symlink_to(ROOT)
    return environment
