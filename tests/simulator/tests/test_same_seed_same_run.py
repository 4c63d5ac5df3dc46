"""A seed gives the same run, byte for byte: a second time in one process, and in a process with other string hashes."""

import functools
import hashlib
import itertools
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from simulator.kafka_run import run_kafka_clients
from simulator.run import run_plan
from simulator.schedule import draw
from simulator.worlds.transactions import play

SEEDS = (1, 61)  # in the second one, permissions of clients change
HISTORIES = (5, 15, 19)
TESTS = Path(__file__).parents[2]
_ELSEWHERE = """
import sys
sys.path[:0] = [{tests!r}, {here!r}]
from test_same_seed_same_run import {trace}
print({trace}({seed}))
"""


def trace_of_plan(seed: int) -> str:
    """The digest of every message in the network, and the run's log."""
    outcome = run_plan(draw(seed), with_digest=True)
    return f"{outcome.digest} {_short(outcome.transcript)} {outcome.acked} {outcome.simulated_s!r} {outcome.error!r}"


def trace_of_kafka_clients(seed: int) -> str:
    """The same for a run with only aiokafka's clients."""
    world = run_kafka_clients(seed, ("kill_broker", "reset", "restart"), crashes=1)
    ledger = world.ledger
    said = _short(repr((ledger.sends, ledger.polls, ledger.commits)))
    return f"{world.network.digest()} {_short(world.transcript.text())} {said} {world.loop.now_s!r}"


def _short(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()


def elsewhere(trace: str, seed: int) -> str:
    """Runs the seed in another process, whose strings have other hashes."""
    program = _ELSEWHERE.format(tests=str(TESTS), here=str(TESTS / "simulator" / "tests"), trace=trace, seed=seed)
    environment = {**os.environ, "PYTHONHASHSEED": str(seed + 1)}
    ran = subprocess.run(
        [sys.executable, "-c", program], env=environment, stdout=subprocess.PIPE, text=True, check=True
    )
    return ran.stdout.strip()


@functools.cache
def first_trace(seed: int) -> str:
    """The trace of a plan, which several tests compare."""
    return trace_of_plan(seed)


@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("seed", SEEDS)
def test_two_runs_of_a_seed_are_the_same(seed: int) -> None:
    first = first_trace(seed)
    assert trace_of_plan(seed) == first
    assert elsewhere("trace_of_plan", seed) == first


@pytest.mark.job("tools")
def test_so_are_runs_of_kafka_clients() -> None:
    first = trace_of_kafka_clients(7)
    assert trace_of_kafka_clients(7) == first
    assert elsewhere("trace_of_kafka_clients", 7) == first


def test_so_are_histories_of_transactions_on_a_busy_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    first = [play(seed).story for seed in HISTORIES]
    seconds = itertools.count(1_000_000)
    monkeypatch.setattr(time, "monotonic", lambda: next(seconds))  # each look at the clock finds a second gone
    assert [play(seed).story for seed in HISTORIES] == first


@pytest.mark.job("tools")
def test_another_seed_is_another_run() -> None:
    assert first_trace(SEEDS[0]).split()[0] != first_trace(SEEDS[1]).split()[0]
