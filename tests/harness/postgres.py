"""A real PostgreSQL server for tests, from the PATH or from Debian's package `postgresql`.

A server of a certain version is in $KLAMM_POSTGRES_SERVERS/<version>/bin, or micromamba installs it from conda-forge.

with postgres() as server:
    DATABASES = {"default": server.create_database("shop")}
"""

import csv
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from harness.free_ports import free_range
from harness.waiting import wait_for

USER: Final = "klamm"


class NoPostgresError(Exception):
    """PostgreSQL is not installed. The message is a reason to skip a test."""


class Postgres:
    """One server on a free port of the loopback interface. It trusts every client."""

    def __init__(
        self,
        folder: Path,
        variables: Mapping[str, str] | None = None,
        settings: Mapping[str, str] | None = None,
        programs: Path | None = None,
    ) -> None:
        self._environment = {**os.environ, **(variables or {})}
        self._settings = [f"--{name}={value}" for name, value in (settings or {}).items()]
        self._programs = programs or _programs()
        self._folder = folder
        self._owner: dict[str, Any] = {}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            self._owner = {"user": "nobody"}
            shutil.chown(folder, "nobody")
        self._process: subprocess.Popen[bytes] | None = None
        self.port = free_range(1)
        command = [
            self._programs / "initdb",
            "--no-sync",
            "--auth=trust",
            "--encoding=UTF8",
            "--locale=C",
            "-U",
            USER,
            ".",
        ]
        subprocess.run(command, cwd=folder, check=True, capture_output=True, **self._owner)

    def start(self) -> None:
        """Returns once the server takes connections. After `stop`, it comes back at the same port."""
        options = ["-D", ".", "-h", "127.0.0.1", "-p", str(self.port), "-k", "", "-F"]  # -F: without fsync
        command = [self._programs / "postgres", *options, *self._settings]
        self._process = subprocess.Popen(
            command, cwd=self._folder, env=self._environment, stderr=subprocess.DEVNULL, **self._owner
        )
        wait_for(lambda: self._client("pg_isready").returncode == 0)

    def stop(self) -> None:
        """Ends all connections and the server."""
        if self._process is not None:
            self._process.send_signal(signal.SIGINT)
            self._process.wait()
            self._process = None

    def create_database(self, name: str) -> dict[str, Any]:
        """Creates an empty database, and returns its entry for Django's `DATABASES`."""
        self._client("createdb", name).check_returncode()
        engine = "django.db.backends.postgresql"
        return {"ENGINE": engine, "NAME": name, "USER": USER, "HOST": "127.0.0.1", "PORT": self.port}

    def query(self, database: str, statement: str) -> list[list[str]]:
        """Returns the rows of a query, with each value as text."""
        return self._rows("--command", statement, database)

    def long_query(self, database: str, statement: str) -> list[list[str]]:
        """Like `query`, for one statement that is too long for a command line."""
        return self._rows("--set=ON_ERROR_STOP=1", database, given=statement.encode())

    def error_of(self, database: str, statement: str) -> str:
        """Returns the error of a statement, or an empty text if it succeeds."""
        done = self._client("psql", "--no-psqlrc", "--command", statement, database)
        return done.stderr.decode() if done.returncode else ""

    def _rows(self, *arguments: str, given: bytes = b"") -> list[list[str]]:
        done = self._client("psql", "--no-psqlrc", "--csv", "--tuples-only", *arguments, given=given)
        assert done.returncode == 0, done.stderr.decode()
        return list(csv.reader(done.stdout.decode().splitlines()))

    def _client(self, program: str, *arguments: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        command = [self._programs / program, "-h", "127.0.0.1", "-p", str(self.port), "-U", USER, *arguments]
        return subprocess.run(command, input=given, capture_output=True, check=False)


@contextmanager
def postgres(
    variables: Mapping[str, str] | None = None, settings: Mapping[str, str] | None = None, programs: Path | None = None
) -> Iterator[Postgres]:
    """Runs a new server, with these additional environment variables and settings of postgresql.conf.

    :param programs: the result of `programs_of_version`, if the machine's own PostgreSQL will not do
    :raises NoPostgresError: it is not installed
    """
    with tempfile.TemporaryDirectory(prefix="postgres-") as folder:  # only root can enter the folders of pytest
        server = Postgres(Path(folder), variables, settings, programs)
        try:
            server.start()
            yield server
        finally:
            server.stop()


@contextmanager
def programs_of_version(version: int) -> Iterator[Path]:
    """Provides the folder with the programs of a major version, which also has the extension pgvector.

    :raises NoPostgresError: there is no micromamba to install them
    """
    if given := os.environ.get("KLAMM_POSTGRES_SERVERS"):
        yield Path(given, str(version), "bin")
        return
    if not shutil.which("micromamba"):
        raise NoPostgresError(f"this needs micromamba, which installs PostgreSQL {version}")

    # A server that root starts runs as nobody, who could not reach a cache in root's home.
    with tempfile.TemporaryDirectory(prefix="postgres-programs-") as folder:
        Path(folder).chmod(0o755)
        prefix = Path(folder, str(version))
        options = ["--quiet", "--yes", "--override-channels", "--channel", "conda-forge", "--prefix", str(prefix)]
        subprocess.run(["micromamba", "create", *options, f"postgresql={version}", "pgvector"], check=True)
        yield prefix / "bin"


def _programs() -> Path:
    if on_path := shutil.which("initdb"):
        return Path(on_path).resolve().parent
    for initdb in Path("/usr/lib/postgresql").glob("*/bin/initdb"):
        return initdb.parent
    raise NoPostgresError("this needs PostgreSQL's server, such as Debian's package postgresql")
