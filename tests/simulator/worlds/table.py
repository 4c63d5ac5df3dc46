"""The table of the worlds that `make simulate` runs, and in which planted bugs are hunted."""

import gc
import logging
import math
import multiprocessing
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from typing import Final, NamedTuple

from simulator.oracles.breach import Breach
from simulator.run import run_plan
from simulator.schedule import Plan, draw, draw_mixed, with_bad_links
from simulator.worlds import (
    bucket,
    changing_quorum,
    copies,
    delays,
    power_failure,
    recovery,
    restore,
    sdk_programs,
    shares,
    standby,
    streams_group,
    tiered_copies,
    transactions,
)


class World(NamedTuple):
    """One row of the table."""

    play: Callable[[int], Sequence[str]]
    """Runs a seed, and returns its events. If a rule breaks, it raises an error that has the events as a note."""
    rate: float = 1
    """How many runs this world gets for each seed of a campaign. Slow worlds get fewer."""

    def share_of(self, seeds: range) -> range:
        """Returns this world's seeds in a campaign. Even the shortest campaign gives it one."""
        return range(math.floor(seeds.start * self.rate), math.ceil(seeds.stop * self.rate))


def play_plan(plan: Plan) -> list[str]:
    """Runs a whole cluster in the manner of `World.play`."""
    outcome = run_plan(plan)
    memory_limit = "" if plan.memory_limit_mib is None else f" with {plan.memory_limit_mib} MiB"
    events = [
        f"{plan.brokers} brokers{memory_limit}, delays {plan.delays_ms} ms, topics {plan.topics}",
        *outcome.transcript.splitlines(),
        f"acked {outcome.acked}, simulated {outcome.simulated_s:.1f} s",
    ]
    if outcome.error is not None:
        outcome.error.add_note("\n".join(events))
        raise outcome.error
    return events


def _play_quorum(seed: int) -> list[str]:
    """This world records no events, and checks rule 25 with plain assertions."""
    try:
        changing_quorum.play(seed)
    except AssertionError as error:
        if isinstance(error, Breach) or str(error).startswith("liveness"):
            raise
        raise Breach(25, str(error)) from error
    return []


WORLDS: Final = {
    "cluster": World(lambda seed: play_plan(draw_mixed(seed))),
    "links": World(lambda seed: play_plan(with_bad_links(draw(seed)))),
    "transactions": World(lambda seed: transactions.play(seed).story, rate=2),
    "streams": World(lambda seed: streams_group.play(seed).story),
    "share": World(lambda seed: shares.play(seed).story),
    "delays": World(lambda seed: delays.play(seed).story),
    "standby": World(lambda seed: standby.play(seed).story),
    "bucket": World(lambda seed: bucket.play(seed).story),
    "quorum": World(_play_quorum),
    "copies": World(lambda seed: copies.play(seed).story, rate=0.2),
    "tiered_copies": World(lambda seed: tiered_copies.play(seed).story, rate=0.2),
    "programs": World(lambda seed: sdk_programs.play(seed).story, rate=0.2),
    "recovery": World(recovery.play, rate=0.2),
    "power": World(power_failure.play, rate=0.2),
    "power_unsynced": World(partial(power_failure.play, syncs=False), rate=0.1),
    "restore": World(lambda seed: restore.play(seed).story, rate=0.1),
}


def worker_pool(jobs: int) -> ProcessPoolExecutor:
    """Returns processes that are set up to run many seeds."""
    return ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), initializer=_prepare_worker)


def _prepare_worker() -> None:
    logging.disable(logging.CRITICAL)
    gc.freeze()  # the collection after each run can then skip the imported modules
    gc.set_threshold(100_000)  # the objects of a run mostly live until it ends
