"""Stands in for the servers of docs/operations/index.md, so that its commands run on one machine and without root.

A server is a folder that takes the place of `/`. `systemctl` runs the ExecStart of the installed unit. `useradd`, `pip`
and the creation of the venv do nothing: the server has this environment's `klamm`.
"""

import getpass
import re
import shlex
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from harness.klamm_command import KLAMM, run_klamm
from harness.samples import run_shell

_ON_A_SERVER: Final = re.compile(r"/(etc/klamm|etc/systemd|var/lib/klamm|opt/klamm)")
_STAND_INS: Final = """
sudo() { if [ "$1" = -u ]; then shift 2; fi; "$@"; }
useradd() { :; }
python3() { :; }
"""


def command_lines(text: str) -> list[str]:
    """The commands of a sample that has no loops."""
    return text.replace("\\\n", "").splitlines()


def run_client(text: str, folder: Path, environment: Mapping[str, str], *, exit_code: int = 0) -> str:
    """Runs lines of `klamm` commands in this process, which is quicker than a shell. Returns output and errors."""
    output = ""
    for line in command_lines(text):
        program, *arguments = shlex.split(line, comments=True)
        assert program == "klamm", line
        done = run_klamm(*arguments, folder=folder, environment=environment, is_known=True)
        output += done.stdout + done.stderr
        assert done.returncode == exit_code, f"$ {line}\n{output}"
    return output


class Server:
    """One machine. `copied` is the folder that the operator has copied there."""

    def __init__(self, copied: Path, environment: Mapping[str, str]) -> None:
        self.root = copied.with_name(f"server-{copied.name}")
        self.process: subprocess.Popen[bytes] | None = None
        self._copied = copied
        self._environment = environment
        (self.root / "etc/systemd/system").mkdir(parents=True)
        (self.root / "opt/klamm/bin").mkdir(parents=True)
        (self.root / "opt/klamm/bin/klamm").symlink_to(KLAMM)
        (self.root / "opt/klamm/bin/pip").symlink_to("/bin/true")
        settings = copied / "node.properties"
        settings.write_text(self._here(settings.read_text()))

    @property
    def log(self) -> str:
        return (self.root / "journal").read_text()

    def run(self, text: str, *, typed: str = "", exit_code: int = 0) -> str:
        """Runs a sample. Lines that begin with `klamm` run on the operator's computer."""
        output = ""
        for line in command_lines(text):
            if line.startswith("sudo systemctl "):
                self._systemctl(line.removeprefix("sudo systemctl ").removesuffix(" klamm-node"))
            elif line.startswith("klamm "):
                output += run_client(line, self._copied.parent, self._environment, exit_code=exit_code)
            else:
                script = _STAND_INS + self._here(line).replace("-o klamm", f"-o {getpass.getuser()}")
                output += run_shell(script, self._copied, self._environment, typed=typed, exit_code=exit_code)
        return output

    def start(self, command: str) -> None:
        """Runs a node in the background."""
        [line] = command_lines(command)
        with (self.root / "journal").open("wb") as log:
            words = self._here(line.removeprefix("sudo -u klamm ")).split()
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def _systemctl(self, action: str) -> None:
        assert action in ("enable --now", "start", "stop", "restart", "reload"), action
        if action == "reload":
            assert self.process is not None
            self.process.send_signal(signal.SIGHUP)
            return
        if action in ("stop", "restart"):
            assert self.process is not None
            self.process.terminate()
            assert self.process.wait() == 0, self.log
        if action != "stop":
            unit = (self.root / "etc/systemd/system/klamm-node.service").read_text()
            self.start(re.findall(r"^ExecStart=(.*)", unit, re.MULTILINE)[0])

    def _here(self, text: str) -> str:
        return _ON_A_SERVER.sub(lambda found: f"{self.root}{found[0]}", text)
