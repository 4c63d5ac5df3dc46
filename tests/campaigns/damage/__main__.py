"""`make damage ROUNDS=300`. Exit code 1 if a round fails; its cluster's files and logs are then kept.

A cluster lives for some rounds, and its seed draws them. With `SEED=7 ROUNDS=5` the same kinds of damage come again;
the files that they hit can differ, because real processes do not write the same files twice.
"""

from __future__ import annotations

import argparse
import multiprocessing
import sys
from concurrent.futures import ProcessPoolExecutor, as_completed
from random import SystemRandom
from typing import Final

from campaigns.damage.rounds import run_cluster

ROUNDS_PER_CLUSTER: Final = 5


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
