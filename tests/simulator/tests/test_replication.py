"""Replicas under random faults: no acked record is lost, and every rule holds at every step.

A failure prints its seed; `KLAMM_SEED=n pytest tests/simulator/tests` runs only that seed, `KLAMM_SEEDS=n` runs more.
"""

from __future__ import annotations

import os
from random import Random
from unittest.mock import patch

import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.streams.leader_session import HIGH_WATERMARK_DELAY_MS
from klamm.proto.identifiers import Offset
from simulator.worlds import replicas
from simulator.worlds.replica_run import Run
from simulator.worlds.replication_oracles import read_log

ONE_SEED = os.environ.get("KLAMM_SEED")
SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "60"))) if ONE_SEED is None else [int(ONE_SEED)]


@pytest.mark.rules("1", "2", "3", "4", "5", "6", "7", "8", "9", "12", "13", "17")
@pytest.mark.full(keep=8)
@pytest.mark.parametrize("seed", SEEDS)
def test_replicated_records_survive_random_faults(seed: int) -> None:
    runs: list[Run] = []
    truncate = Partition._truncate_to

    def truncating(partition: Partition, offset: Offset) -> None:
        before = read_log(partition.log)
        truncate(partition, offset)
        cut = {base: data for base, data in before.items() if base >= partition.log.log_end_offset}
        runs[0].oracles.truncated(partition, cut)

    async def main(loop: VirtualLoop) -> None:
        runs.append(Run(loop, seed))
        try:
            await runs[0].run()
        except BaseException:
            print(f"KLAMM_SEED={seed}")
            print(runs[0].cluster.describe())
            raise

    # Failovers are difficult when followers learn of the high watermark late.
    delay_ms = Random(seed).choice((50, HIGH_WATERMARK_DELAY_MS))
    with (
        patch.object(Partition, "_truncate_to", truncating),
        patch.object(replicas, "HIGH_WATERMARK_DELAY_MS", delay_ms),
    ):
        run_virtual(main)
    oracles = runs[0].oracles
    print(f"seed {seed}: acks {runs[0].acks} leaderships {oracles.leaderships} truncations {oracles.truncations}")
