"""Runs the `klamm` command as a user types it.

A new process takes half a second of processor time to import what it needs. So each command has its own process only
the first time, and then runs in this one. Commands that start nodes always have their own, which the nodes outlive.
"""

import io
import os
import subprocess
import sys
from collections.abc import Mapping
from contextlib import chdir, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

import pytest
from harness.waiting import COMMAND_TIMEOUT_S
from klamm.cli.app import app, main
from typer.testing import CliRunner

if TYPE_CHECKING:
    from harness.fake_broker import FakeCluster

KLAMM = Path(sys.executable).parent / "klamm"
TESTS = Path(__file__).resolve().parents[1]
STARTING = {"up", "start", "format"}  # `klamm node format` replaces its process, as `klamm node start` does
_seen: set[str] = set()


def run_klamm(
    *arguments: str,
    folder: Path | None = None,
    answer: str = "",
    environment: Mapping[str, str] | None = None,
    is_known: bool = False,
) -> subprocess.CompletedProcess[str]:
    """Runs it in a folder, with `answer` as its input and a terminal of 200 columns. Returns exit code and output.

    With `is_known`, it does not get its own process the first time either.
    """
    if folder is None and Path.cwd() == TESTS.parent:
        folder = TESTS  # the repository may have the cluster of `make cluster-up`
    variables = {"COLUMNS": "200", **(environment or {})}
    words = " ".join(word for word in arguments[:2] if not word.startswith("-"))
    if not (is_known or words in _seen) or STARTING & set(arguments):
        _seen.add(words)
        return subprocess.run(
            [str(KLAMM), *arguments],
            cwd=folder,
            input=answer,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            env={**os.environ, **variables},
            check=False,
        )
    output, errors = (io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True) for _ in range(2))
    with (
        chdir(folder or Path.cwd()),
        patch.dict(os.environ, variables),
        patch.object(sys, "argv", ["klamm", *arguments]),
        patch.object(sys, "stdin", io.TextIOWrapper(io.BytesIO(answer.encode()), encoding="utf-8")),
        redirect_stdout(output),
        redirect_stderr(errors),
        pytest.raises(SystemExit) as end,
    ):
        main()
    code = end.value.code or 0
    if isinstance(code, str):  # Python writes the text to standard error and exits with 1
        errors.write(f"{code}\n")
        code = 1
    return subprocess.CompletedProcess(arguments, code, *(_written(each) for each in (output, errors)))


def _written(stream: io.TextIOWrapper) -> str:
    stream.seek(0)
    return stream.read()


def klamm(*arguments: str, cluster: FakeCluster | None = None, stdin: bytes | None = None) -> Any:
    """Runs a command in this process with Typer's test runner, against a fake cluster or none."""
    servers = "127.0.0.1:1" if cluster is None else cluster.bootstrap_servers
    return CliRunner().invoke(app, [*arguments], input=stdin, env={"KLAMM_BOOTSTRAP_SERVERS": servers})
