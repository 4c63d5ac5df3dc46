"""Bugs in the search for damaged batches, and in their repair."""

from typing import Final

from klamm.broker.log.folder.scrubber import LogScrubber
from klamm.broker.log.reading.log_reader import LogReader
from klamm.broker.replication.repair.repairs import Repairs
from klamm.broker.replication.repair.replica_repair import ReplicaRepair
from simulator.mutants.mutant import LIVENESS, Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "damaged_range_skipped",
        "A read of a damaged range returns the batches after it.",
        "Rule 39: the consumer misses records, and nobody tells it.",
        (45, 2),
        (
            rewrite(
                LogReader,
                "read",
                ("if self._damage.any:\n        self._refuse_if_damaged(offset)", "pass"),
                (
                    "self.forget_positions()\n    self._refuse_if_damaged(offset)",
                    "self.forget_positions()",
                ),
            ),
            rewrite(LogReader, "locate", ("self._refuse_if_damaged(offset)", "pass")),
        ),
        damage=("segments",),
    ),
    Mutant(
        "damaged_range_given_up_at_once",
        "A replica gives a damaged range up if the first replica that it asks does not send it.",
        "Rule 39: another replica may have it, or may be back soon.",
        (45, 2),
        (
            rewrite(
                ReplicaRepair,
                "attempt",
                (
                    "self._repair(damaged, peers, given_up if gives_up else None)",
                    "self._repair(damaged, peers[:1], [])",
                ),
            ),
        ),
        damage=("segments",),
    ),
    Mutant(
        "repair_from_leader_alone",
        "Damaged batches are only fetched from the leader.",
        "Rule 39: the leader may be the one that lacks them.",
        (45, LIVENESS),
        (
            rewrite(
                Repairs,
                "_peers",
                ("if peer != self._broker_id", "if partition_image.leader == peer != self._broker_id"),
            ),
        ),
        damage=("segments",),
    ),
    Mutant(
        "scrub_skips_logs",
        "The scrub reads no log.",
        "Rule 39: damage on a follower stays until the other copies are gone too.",
        (45, LIVENESS),
        (rewrite(LogScrubber, "start", ("if self._config.scrub_bytes_per_second:", "if False:")),),
        damage=("segments",),
    ),
)
