"""The code samples of the documentation, for the tests that run them.

A page names each sample in a comment above it, `<!-- sample: first-producer -->`, and a test gets its text with
`sample("first-producer")`. tests/docs/test_samples.py fails for a sample that no test asks for.
"""

import functools
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from harness.repository import ROOT
from harness.waiting import COMMAND_TIMEOUT_S

SDK_SERVERS: Final = "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194"
KAFKA_SERVERS: Final = "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094"
"""How the samples name the brokers of `klamm up`."""

_BLOCK: Final = re.compile(
    r"^(?: *<!-- sample: (?P<name>[\w-]+) -->\n+)?"
    r"(?P<indent> *)```(?P<language>\w*)[^\n]*\n(?P<text>.*?)^(?P=indent)```$",
    re.DOTALL | re.MULTILINE,
)


class Sample(NamedTuple):
    """A fenced block of a page."""

    page: Path
    name: str | None
    language: str
    text: str


def samples_of(page: Path) -> list[Sample]:
    """All fenced blocks of a page, in order."""
    found = _BLOCK.finditer(page.read_text(encoding="utf-8"))
    return [Sample(page, block["name"], block["language"], textwrap.dedent(block["text"])) for block in found]


def written_pages() -> list[Path]:
    """The pages in docs/, without the generated reference. tests/docs/test_reference_examples.py runs its examples."""
    return sorted(page for page in (ROOT / "docs").rglob("*.md") if not page.match("docs/reference/*/*.md"))


@functools.cache
def all_samples() -> list[Sample]:
    """The fenced blocks of all written pages."""
    return [each for page in written_pages() for each in samples_of(page)]


def sample(name: str, replace: Mapping[str, object] | None = None) -> str:
    """The text of a sample. `replace` exchanges the page's addresses and paths for the test's; each must occur."""
    [text] = [each.text for each in all_samples() if each.name == name]
    if not replace:
        return text
    absent = [old for old in replace if old not in text]
    assert not absent, f"the sample {name} does not contain {absent}"
    # In one pass, so that nothing is replaced in a replacement.
    pattern = "|".join(map(re.escape, sorted(replace, key=len, reverse=True)))
    return re.sub(pattern, lambda old: str(replace[old[0]]), text)


def run_shell(
    commands: str, folder: Path, environment: Mapping[str, str] | None = None, *, typed: str = "", exit_code: int = 0
) -> str:
    """Runs commands in bash, with this environment's `klamm` and `python`, and stops at the first one that fails.

    Returns standard output and standard error together.
    """
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-e", "-o", "pipefail", "-c", commands],
        cwd=folder,
        env={**os.environ, "PATH": path, "COLUMNS": "120", **(environment or {})},
        input=typed,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=COMMAND_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == exit_code, f"$ {commands}\n{done.stdout}"
    assert "Traceback" not in done.stdout, f"$ {commands}\n{done.stdout}"
    return done.stdout


def run_python(program: str, folder: Path, environment: Mapping[str, str] | None = None) -> str:
    """Runs a Python program in a process of its own, and returns its output."""
    return run_shell("python -", folder, environment, typed=program)
