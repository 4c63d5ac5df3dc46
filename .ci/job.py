"""What the jobs of noxfile.py have in common: their programs, their logs, and the summary at the end.

nox selects the jobs, and continues after one has failed. The Makefile creates the environment that they share.
"""

import atexit
import functools
import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import nox

ROOT: Final = Path(__file__).resolve().parents[1]
LOGS: Final = ROOT / "build" / "ci"
CONDA_PROGRAMS: Final = ROOT / ".venv" / "programs"

SEED: Final = os.environ.get("SEED") or datetime.now(UTC).strftime("%y%m%d000")
"""The first seed of a search. The zeros leave a thousand seeds for each day."""

DEBIAN_PACKAGES: Final = {
    "chromium": "chromium",
    "faketime": "faketime",
    "haproxy": "haproxy",
    "ip": "iproute2",
    "kcat": "kcat",
    "mariadb-install-db": "mariadb-server-core mariadb-client-core",
    "mkfs.ext4": "e2fsprogs",
    "nginx": "nginx",
    "pg_ctlcluster": "postgresql",
    "prometheus": "prometheus",
}
CONDA_PACKAGES: Final = {
    "actionlint": "actionlint shellcheck",
    "cc": "gcc=16",
    "go": "go",  # it downloads the version that go.mod names
    "helm": "kubernetes-helm",
    "javac": "openjdk=25",
    "mvn": "--no-deps maven",
    "npm": "nodejs=26",
}
MAVEN_VERSION: Final = "3.10.3"
"""conda-forge has only Maven 3.9, so that one downloads this release, and is then replaced by it."""
MINIMUM_VERSIONS: Final = {
    "cc": ("cc", (16, 0)),
    "javac": ("javac", (25, 0)),
    "mvn": ("mvn", (3, 10)),
    "npm": ("node", (26, 0)),
}
"""For each program, the command that shows the version, and the oldest version that counts as installed."""

_OMISSION: Final = re.compile(r"^SKIPPED \[.*|\bNOT (?:CHECKED|TESTED|AUDITED): .*", re.MULTILINE)
"""How pytest and our own programs say that they have left something out."""
_COLOR: Final = re.compile(r"\x1b\[[\d;]*m")
_PRIVATE_VARIABLES: Final = ("PYTHONPATH", "SEED")
"""Commands do not inherit these. `make simulate` would take SEED for its own argument, and run only that seed."""
_STOP_GRACE_S: Final = 20

_started: list[Job] = []

# These signals stop a run as Ctrl-C does, unless they are ignored, as with nohup.
for stop_signal in (signal.SIGTERM, signal.SIGHUP):
    if signal.getsignal(stop_signal) is signal.SIG_DFL:
        signal.signal(stop_signal, signal.default_int_handler)


class Job:
    """One run of a job. The output of its commands is shown, and also kept in `log`."""

    def __init__(self, session: nox.Session, group: str) -> None:
        self.name = session.name
        self.log = LOGS / f"{self.name}.log"
        self.result = "FAILED"
        self.duration_s = 0.0
        seed = [f"SEED={SEED}"] if group == "search" else []
        pytest_arguments = ["--", *session.posargs] if session.posargs else []
        self.command = shlex.join([*seed, ".ci/run", self.name, *pytest_arguments])
        self.arguments = shlex.join(session.posargs)  # what follows `--`, for a job that does not run pytest
        self._session = session
        self._path = os.environ["PATH"]
        LOGS.mkdir(parents=True, exist_ok=True)
        self.log.write_text("")

    def run(self, command: str) -> None:
        """Runs a shell command in the root of the repository. If it fails, the job ends."""
        variables = {name: value for name, value in os.environ.items() if name not in _PRIVATE_VARIABLES}
        variables["PATH"] = self._path
        variables["PYTEST_ADDOPTS"] = f"{variables.get('PYTEST_ADDOPTS', '')} {shlex.join(self._session.posargs)}"
        self._session.log(command)
        if exit_code := _run_logged(command, variables, self.log):
            self._session.error(f"`{command}` ended with the exit code {exit_code}")

    def python(self, arguments: str) -> None:
        """Runs Python in the environment for development, where it can import the modules of tests/."""
        self.run(f"make --silent dev && PYTHONPATH=tests .venv/bin/python -u {arguments}")

    def tests(self, workers: int = 3, *, job: str = "", seed: str = "", options: str = "") -> None:
        """Runs the tests that tests/harness/jobs.py gives to this job, or another.

        TEST_WORKERS overrides `workers`. The `options` are passed to pytest.
        """
        worker_count = os.environ.get("TEST_WORKERS", workers)
        command = f"make test-all JOB={job or self.name} TEST_WORKERS={worker_count} TEST_SEED={seed}"
        self.run(f'PYTEST_ADDOPTS="$PYTEST_ADDOPTS {options}" {command}' if options else command)

    def install(self, *programs: str) -> None:
        """Installs missing and outdated programs if possible. Tests skip themselves if theirs is missing."""
        for program in programs:
            if program in CONDA_PACKAGES and not self._has(program):
                self._path = f"{CONDA_PROGRAMS / program / 'bin'}{os.pathsep}{self._path}"
            if not self._has(program) and (command := _install_command(program)):
                self._session.log(f"Installing {program}")
                variables = os.environ | {"PATH": self._path}
                subprocess.run(command, shell=True, env=variables, stdout=subprocess.DEVNULL, check=False)

    def require(self, program: str) -> None:
        """Installs a program without which the job can do nothing, and fails if that is not possible."""
        self.install(program)
        if not self._has(program):
            needed = f"the program {program}"
            if program in MINIMUM_VERSIONS:
                command, (major, minor) = MINIMUM_VERSIONS[program]
                needed += f" ({command} {major}.{minor} or newer)"
            self._session.error(f"this job needs {needed}; install it, and run the job again")

    def omissions(self) -> list[str]:
        """Returns the lines of the log that say what was skipped, and why."""
        output = _COLOR.sub("", self.log.read_text(errors="replace"))
        return list(dict.fromkeys(_OMISSION.findall(output)))

    def _has(self, program: str) -> bool:
        if shutil.which(program, path=self._path) is None:
            return False
        if program not in MINIMUM_VERSIONS:
            return True
        command, minimum = MINIMUM_VERSIONS[program]
        variables = os.environ | {"PATH": self._path}
        shown = subprocess.run(f"{command} --version", shell=True, env=variables, capture_output=True, check=False)
        version = re.search(rb"(?<=[ v])(\d+)(?:\.(\d+))?", shown.stdout)
        return version is not None and (int(version[1]), int(version[2] or 0)) >= minimum


def job_in(group: str) -> Callable[[Callable[[Job], None]], object]:
    """Declares a function as a job. Its name, with hyphens, and its docstring appear in `.ci/run --list`."""

    def declare(steps: Callable[[Job], None]) -> object:
        @functools.wraps(steps)
        def run(session: nox.Session) -> None:
            job = Job(session, group)
            _started.append(job)
            start = time.monotonic()
            try:
                steps(job)
                job.result = "passed, WITH SKIPS" if job.omissions() else "passed"
            except KeyboardInterrupt:
                job.result = "INTERRUPTED"
                raise
            finally:
                job.duration_s = time.monotonic() - start

        return nox.session(name=steps.__name__.replace("_", "-"), tags=[group], venv_backend="none")(run)

    return declare


def _run_logged(command: str, variables: dict[str, str], log: Path) -> int:
    """Returns the exit code of a command. nox's own `run` would stop only the shell, and leave its children running."""
    logged = f"{{ {command}; }} 2>&1 | tee -ai {shlex.quote(str(log))}"
    arguments = ["bash", "-o", "pipefail", "-c", logged]
    shell = subprocess.Popen(arguments, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, process_group=0)
    try:
        return shell.wait()
    except KeyboardInterrupt:
        # pytest needs some time to stop its clusters, and to report the failures so far.
        with suppress(ProcessLookupError, subprocess.TimeoutExpired, KeyboardInterrupt):
            os.killpg(shell.pid, signal.SIGINT)
            shell.wait(_STOP_GRACE_S)
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        raise


def _install_command(program: str) -> str | None:
    if program in CONDA_PACKAGES and shutil.which("micromamba"):
        options = ["--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
        create = shlex.join(["micromamba", "create", *options, "--prefix", str(CONDA_PROGRAMS / program)])
        command = f"{create} {CONDA_PACKAGES[program]}"
        return f"{command} && {_maven_upgrade_command()}" if program == "mvn" else command
    if program in DEBIAN_PACKAGES and shutil.which("apt-get") and os.geteuid() == 0:
        install = "DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends"
        return f"apt-get update && {install} {DEBIAN_PACKAGES[program]}"
    return None


def _maven_upgrade_command() -> str:
    artifact = f"org.apache.maven:apache-maven:{MAVEN_VERSION}:tar.gz:bin"
    steps = (
        shlex.join(["cd", str(CONDA_PROGRAMS / "mvn")]),
        f"bin/mvn --quiet --batch-mode dependency:copy -Dartifact={artifact} -DoutputDirectory=. >&2",
        f"tar --extract --file apache-maven-{MAVEN_VERSION}-bin.tar.gz",
        f"ln -sf ../apache-maven-{MAVEN_VERSION}/bin/mvn bin/mvn",
    )
    return " && ".join(steps)


@atexit.register
def _print_summary() -> None:
    """nox's own summary has neither the omissions nor the seed that repeats a job."""
    if not _started:
        return
    for job in _started:
        if omissions := job.omissions():
            print(f"\nTHE JOB {job.name} HAD TO SKIP:", *omissions, sep="\n    ")
    print(f"\n{'job':<16}{'result':<20}{'time':>8}   to repeat it")
    for job in _started:
        print(f"{job.name:<16}{job.result:<20}{job.duration_s:>6.0f} s   {job.command}")
    total_s = sum(job.duration_s for job in _started)
    print(f"The jobs took {total_s:.0f} s. Their logs are in {LOGS.relative_to(ROOT)}/.")
