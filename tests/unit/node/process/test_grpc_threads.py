"""Which versions of gRPC are told to read their channels without a pool of threads."""

import os
import subprocess
import sys

import grpc
import pytest
from klamm.node.process.grpc_threads import VARIABLE, WITHOUT_POOL, read_without_pool


@pytest.mark.parametrize(
    ("version", "before", "after"),
    [
        ("1.60.0", None, WITHOUT_POOL),
        ("1.86.1", None, WITHOUT_POOL),
        ("1.100.0rc1", None, None),
        ("2.0.0", None, None),
        ("1.86.1", "", ""),
    ],
)
def test_only_versions_that_were_tried_and_never_against_the_operator(
    version: str, before: str | None, after: str | None
) -> None:
    environment = {} if before is None else {VARIABLE: before}
    read_without_pool(environment, version)
    assert environment.get(VARIABLE) == after


@pytest.mark.job("slow")
def test_the_installed_version_knows_the_experiments_that_are_set() -> None:
    variables: dict[str, str] = {}
    read_without_pool(variables, grpc.__version__)
    environment = {**os.environ, "GRPC_VERBOSITY": "ERROR", VARIABLE: ",".join(["no_such_one", *variables.values()])}
    program = "import grpc; grpc.insecure_channel('127.0.0.1:1').close()"
    done = subprocess.run([sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True)
    assert "no_such_one" in done.stderr, "gRPC names the switches that it does not know"
    assert WITHOUT_POOL.lstrip("-") not in done.stderr
