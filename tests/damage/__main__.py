"""`make damage ROUNDS=300`. Exit code 1 if a round fails; its cluster's files and logs are then kept.

A cluster lives for some rounds, and its seed draws them. With `SEED=7 ROUNDS=5` the same kinds of damage come again;
the files that they hit can differ, because real processes do not write the same files twice.
"""

from __future__ import annotations

import argparse
import multiprocessing
import shutil
import sys
import tempfile
import traceback
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path
from random import SystemRandom
from typing import Final, NamedTuple

from damage.rounds import Rounds, new_cluster

ROUNDS_PER_CLUSTER: Final = 5


class Outcome(NamedTuple):
    seed: int
    rounds_passed: int
    records: int
    failure: str


def run_cluster(seed: int, round_count: int) -> Outcome:
    """Runs rounds until one fails."""
    folder = Path(tempfile.mkdtemp(prefix=f"klamm-damage-{seed}-"))
    steps: list[str] = []
    passed = 0
    cluster = new_cluster(folder)
    try:
        cluster.start()
        rounds = Rounds(cluster, folder, seed, steps.append)
        while passed < round_count:
            steps.append(f"round {passed + 1}")
            rounds.run_one()
            passed += 1
    except Exception as error:  # noqa: BLE001  # the other clusters go on
        status = [f"status: {problem}" for problem in cluster.describe().problems]
        reason = str(error) if isinstance(error, AssertionError) else traceback.format_exc()
        failure = "\n  ".join((f"seed {seed} failed: {reason}", *steps, *status, f"files and logs are in {folder}"))
        (folder / "failure.txt").write_text(failure, encoding="utf-8")
        return Outcome(seed, passed, 0, failure)
    finally:
        cluster.close()
    shutil.rmtree(folder)
    return Outcome(seed, passed, rounds.workload.record_count, "")


def main() -> int:
    """Runs the campaign; returns the exit code."""
    parser = argparse.ArgumentParser(prog="make damage", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--seed", type=int, default=SystemRandom().randrange(1_000_000), help="of the first cluster")
    parser.add_argument("--clusters", type=int, default=4, help="how many run at the same time (4)")
    arguments = parser.parse_args()
    counts = [min(ROUNDS_PER_CLUSTER, left) for left in range(arguments.rounds, 0, -ROUNDS_PER_CLUSTER)]
    print(f"{arguments.rounds} rounds of damage, from seed {arguments.seed}", flush=True)
    passed = failed = 0
    with ProcessPoolExecutor(arguments.clusters, multiprocessing.get_context("spawn")) as pool:
        running = [pool.submit(run_cluster, seed, count) for seed, count in enumerate(counts, arguments.seed)]
        try:
            for outcome in (future.result() for future in as_completed(running)):
                passed, failed = passed + outcome.rounds_passed, failed + bool(outcome.failure)
                words = f"seed {outcome.seed}: {outcome.rounds_passed} rounds, all {outcome.records} records are there"
                print(outcome.failure or words, flush=True)
        finally:
            pool.shutdown(cancel_futures=True)
    print(f"{passed} rounds passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
