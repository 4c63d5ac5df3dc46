"""A real PostgreSQL server for tests, from the PATH or from Debian's package `postgresql`.

with postgres() as server:
    DATABASES = {"default": server.create_database("shop")}
"""

from __future__ import annotations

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
        self, folder: Path, variables: Mapping[str, str] | None = None, settings: Mapping[str, str] | None = None
    ) -> None:
        self._environment = {**os.environ, **(variables or {})}
        self._settings = [f"--{name}={value}" for name, value in (settings or {}).items()]
        self._programs = _programs()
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
        done = self._client("psql", "--no-psqlrc", "--csv", "--tuples-only", "--command", statement, database)
        assert done.returncode == 0, done.stderr.decode()
        return list(csv.reader(done.stdout.decode().splitlines()))

    def _client(self, program: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
        command = [self._programs / program, "-h", "127.0.0.1", "-p", str(self.port), "-U", USER, *arguments]
        return subprocess.run(command, capture_output=True, check=False)


@contextmanager
def postgres(
    variables: Mapping[str, str] | None = None, settings: Mapping[str, str] | None = None
) -> Iterator[Postgres]:
    """Runs a new server, with these additional environment variables and settings of postgresql.conf.

    :raises NoPostgresError: it is not installed
    """
    with tempfile.TemporaryDirectory(prefix="postgres-") as folder:  # only root can enter the folders of pytest
        server = Postgres(Path(folder), variables, settings)
        try:
            server.start()
            yield server
        finally:
            server.stop()


def _programs() -> Path:
    if on_path := shutil.which("initdb"):
        return Path(on_path).resolve().parent
    for initdb in Path("/usr/lib/postgresql").glob("*/bin/initdb"):
        return initdb.parent
    raise NoPostgresError("this needs PostgreSQL's server, such as Debian's package postgresql")
