"""A real MariaDB server with a binary log, from the PATH or from Debian's packages."""

import getpass
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

from harness.free_ports import free_range
from harness.waiting import wait_for


class NoMariaDbError(Exception):
    """MariaDB is not installed. The message is a reason to skip a test."""


class MariaDb:
    """A server on a port of the loopback interface. Its user root has no password."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._client = [_program("mariadb"), "--no-defaults", "--host=127.0.0.1", f"--port={port}", "--user=root"]

    def is_ready(self) -> bool:
        return self._run("select 1").returncode == 0

    def query(self, statements: str) -> list[dict[str, str]]:
        """Runs statements, and returns the rows of the only query among them. Each value is a text, such as "NULL"."""
        done = self._run(statements)
        assert done.returncode == 0, done.stderr
        lines = [line.split("\t") for line in done.stdout.splitlines()]
        return [dict(zip(lines[0], values, strict=True)) for values in lines[1:]]

    def _run(self, statements: str) -> subprocess.CompletedProcess[str]:
        command = [*self._client, "--batch", "--default-character-set=utf8mb4"]
        return subprocess.run(command, input=statements, capture_output=True, encoding="utf-8", check=False)


@contextmanager
def mariadb() -> Iterator[MariaDb]:
    """Runs a new server.

    :raises NoMariaDbError: it is not installed
    """
    server = MariaDb(free_range(1))
    with tempfile.TemporaryDirectory(prefix="mariadb-") as folder:  # the path of its socket must be short
        options = ["--no-defaults", f"--datadir={folder}", f"--user={getpass.getuser()}", "--innodb-log-file-size=8M"]
        install = [
            _program("mariadb-install-db"),
            *options,
            "--auth-root-authentication-method=normal",
            "--skip-test-db",
        ]
        installed = subprocess.run(install, capture_output=True, text=True, check=False)
        assert installed.returncode == 0, installed.stdout + installed.stderr

        options += ["--bind-address=127.0.0.1", f"--port={server.port}", f"--socket={folder}/socket"]
        options += ["--log-bin=binlog", "--binlog-format=ROW", "--default-time-zone=+00:00"]
        with subprocess.Popen([_program("mariadbd"), *options]) as process:
            try:
                wait_for(server.is_ready)
                yield server
            finally:
                process.kill()


def _program(name: str) -> str:
    if path := shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin"])):
        return path
    raise NoMariaDbError("this needs MariaDB's server and client, such as Debian's package mariadb-server")
