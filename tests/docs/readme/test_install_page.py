"""Each way to install that docs/install.md shows, in a new environment. Needs the package index."""

import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest
from docs.readme import page
from docs.readme.terminal import SYSTEM_PYTHON, Terminal
from harness.samples import sample

pytestmark = pytest.mark.timeout(600)

UV = Path(sys.executable).with_name("uv")
RELEASED = "klamm 0.1.0 (pure Python)\n"
IMPORT_THE_EXTRA = "python -c 'import klamm.console.app'"


def release(terminal: Terminal) -> dict[str, str]:
    """Tags the clone, builds its wheel, and returns the addresses of the page with the real ones."""
    terminal.export("KLAMM_COMPILE", "0")  # compiled_install.py covers the rest
    shutil.copy(page.ROOT / ".gitignore", terminal.clone)
    terminal.run("git init --quiet && git add . && git -c user.name=A -c user.email=a@example.com commit --quiet -m A")
    terminal.run("git tag v0.1.0")
    # uv does not read pip's settings, which may name another index.
    index = terminal.run(f"{shlex.quote(sys.executable)} -m pip config list")
    for address in re.findall(r"\.index-url='(.*)'", index)[:1]:
        terminal.run(f"mkdir -p ~/.config/uv && echo \"index-url = '{address}'\" > ~/.config/uv/uv.toml")
    terminal.run(f"mkdir -p ~/bin && ln -s {shlex.quote(str(UV))} ~/bin/uv")
    terminal.run(f"ln -s {shlex.quote(str(SYSTEM_PYTHON))} ~/bin/python3")
    terminal.run("uv build --quiet --wheel --out-dir ~")
    terminal.folder = terminal.home / "project"
    terminal.folder.mkdir()
    repository = f"file://localhost{terminal.clone}"  # older versions of pip need a host
    return {"https://YOUR-SERVER/klamm.git": repository, f"{page.CLONE}-VERSION": f"{terminal.home}/klamm-0.1.0"}


def follow_the_advice_for_an_extra(terminal: Terminal, python: str) -> None:
    """Runs the command that an error would advise, and imports what the extra adds."""
    program = "from klamm.base.install_advice import install_advice; print(install_advice('klamm[otel]'))"
    advice = terminal.run(f"{python} -", typed=program)
    terminal.run(advice.strip())
    terminal.run(f"{python} -c 'import opentelemetry.trace'")


def test_pip_installs_from_a_clone_a_git_address_and_a_wheel(terminal: Terminal) -> None:
    addresses = release(terminal)
    assert [terminal.run(line) for line in sample("install-pip").splitlines()][-1] == RELEASED
    terminal.run(IMPORT_THE_EXTRA)
    follow_the_advice_for_an_extra(terminal, "python")
    for line in sample("install-pip-others", addresses).splitlines():
        terminal.run("pip uninstall --yes klamm")
        terminal.run(line)
        assert terminal.run("klamm --version") == RELEASED


def test_uv_installs_from_a_clone_a_git_address_and_a_wheel_and_as_a_tool(terminal: Terminal) -> None:
    addresses = release(terminal)
    terminal.run("uv init --bare")
    for line in sample("install-uv", addresses).splitlines():
        terminal.run(line)
        assert terminal.run("uv run --quiet klamm --version") == RELEASED
        terminal.run(f"uv run {IMPORT_THE_EXTRA}")
        terminal.run("uv remove klamm")
    terminal.run(sample("install-uv-tool").strip())
    assert terminal.run("~/.local/bin/klamm --version") == RELEASED
    follow_the_advice_for_an_extra(terminal, "~/.local/share/uv/tools/klamm/bin/python")
    assert terminal.run("~/.local/bin/klamm --version") == RELEASED
