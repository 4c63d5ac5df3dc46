"""The terminal of a new user: a copy of the source, an empty home folder, and nothing of the tests' environment."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from docs.readme import page
from docs.readme.steps import Step
from harness.free_ports import free_range

SYSTEM_PYTHON: Final = Path(sys.executable).resolve()
"""The Python that the tests' environment was made from."""

_NOT_IN_A_CLONE: Final = shutil.ignore_patterns(".*", "build", "dist", "*.egg-info", "__pycache__")
_OF_THE_TESTS: Final = re.compile(r"KLAMM_.*|PYTHON.*|PYTEST_.*|VIRTUAL_ENV|VENV|MAKE.*|MFLAGS|XDG_.*")


class Terminal:
    """Runs the README's commands as they are written. Only the path of the clone and the ports are its own, so that a
    cluster on the usual ports can go on running.
    """

    def __init__(self, folder: Path) -> None:
        self.clone = folder / "klamm"
        self.folder = self.clone
        """The current folder."""
        shutil.copytree(page.ROOT, self.clone, ignore=_NOT_IN_A_CLONE)
        self.home = folder / "home"
        self.home.mkdir()
        for settings in (".pip", ".config/pip"):  # they say where the package index is
            if (Path.home() / settings).exists():
                shutil.copytree(Path.home() / settings, self.home / settings)
        first = free_range(15)
        self.sdk_servers = ",".join(f"127.0.0.1:{first + 3 + step}" for step in range(3))
        self._ports = (
            f"--kafka-port={first} --broker-port={first + 3} --controller-port={first + 6} --http-port={first + 9}"
        )
        path = [each for each in os.get_exec_path() if Path(each) != Path(sys.prefix, "bin")]
        self._environment = {name: value for name, value in os.environ.items() if not _OF_THE_TESTS.fullmatch(name)} | {
            "HOME": str(self.home),
            "PATH": os.pathsep.join([str(self.home / "bin"), *path]),
            "PYTHON": str(SYSTEM_PYTHON),
            "UP_OPTIONS": self._ports,
            "COLUMNS": "120",
            "PIP_COMPILE": "0",  # Python then compiles only the modules that are imported
        }
        self._activation = "true"

    def export(self, name: str, value: str) -> None:
        """Sets a variable for all later commands."""
        self._environment[name] = value

    def follow(self, *steps: Step) -> str:
        """Runs the steps in order and checks each one. Returns the output of the last."""
        output = ""
        for step in steps:
            output = self.run(step.command, typed=step.typed, exit_code=step.exit_code)
            assert re.search(step.prints, output), f"$ {step.command}\n{output}"
        return output

    def run(self, command: str, *, typed: str = "", exit_code: int = 0) -> str:
        """Runs a command to its end, and returns standard output and standard error together."""
        with self.start(command) as process:
            output, _ = process.communicate(typed)
        assert process.returncode == exit_code, f"$ {command}\n{output}"
        assert "Traceback" not in output, f"$ {command}\n{output}"
        if command.startswith("source "):
            self._activation = command
        return output

    def start(self, command: str) -> subprocess.Popen[str]:
        """Starts a command in a process group of its own, as a shell does."""
        command = command.replace(page.CLONE, shlex.quote(str(self.clone)))
        if command.startswith("klamm up"):
            command += f" {self._ports}"
        if command.startswith("python "):
            command = f"KLAMM_BOOTSTRAP_SERVERS={self.sdk_servers} {command}"
        return subprocess.Popen(
            ["bash", "-o", "pipefail", "-c", f"{self._activation} && {command}; exit $?"],
            cwd=self.folder,
            env=self._environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        )

    def python(self, program: str) -> str:
        """Runs a program of the README in the active environment, and returns its output."""
        return self.run("python -", typed=program)

    def enter_new_project(self) -> None:
        """Changes to an empty folder with a new virtual environment, and activates that."""
        self.folder = self.home / "project"
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        self._activation = "true"
        self.run(f"{shlex.quote(str(SYSTEM_PYTHON))} -m venv .venv")
        self.run("source .venv/bin/activate")

    def close(self) -> None:
        """Stops the cluster that a failed test has left, and removes the environments, which are large."""
        if (self.folder / ".klamm").exists():
            self.run(".venv/bin/klamm down || true")
        shutil.rmtree(self.folder / ".venv", ignore_errors=True)
