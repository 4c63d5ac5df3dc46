"""Planted bugs in what goes when its time is over: tombstones and markers (rule 41), and old records (rule 42)."""

from typing import Final

from klamm.broker.replication.coordinated_compaction import CoordinatedCompaction
from klamm.controller.node_clocks import NodeClocks
from klamm.node.clocks.confirmed_clock import ConfirmedClock
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "compaction_waits_for_isr_only",
        "Tombstones and markers wait only for the replicas that are in sync.",
        "The replica that is away is the one that would miss them.",
        (41,),
        (
            rewrite(
                CoordinatedCompaction,
                "removable_below",
                ("in leader.state.followers]", "in leader.state.followers if broker_id in leader.state.isr.maximal]"),
            ),
        ),
        damage=("absence",),
    ),
    Mutant(
        "follower_compacts_unasked",
        "A follower removes tombstones and markers without its leader's word.",
        "It may be the next leader, from which a replica that was away copies.",
        (41,),
        (rewrite(CoordinatedCompaction, "removable_below", ("return self._removable_below", "return 2**62")),),
        damage=("absence",),
    ),
    Mutant(
        "clock_always_confirmed",
        "A broker deletes by its own clock, whatever the other nodes say.",
        "Apache Kafka: one clock that is days ahead empties a partition.",
        (45,),
        (rewrite(ConfirmedClock, "confirmed_wall_ms", ("wall_ms, now_ms = self._look()", "return self._look()[0]")),),
        damage=("clocks",),
    ),
    Mutant(
        "clocks_reported_without_tolerance",
        "A clock is reported as wrong if it differs from the others at all.",
        "The time that a message takes is never known exactly.",
        (44,),
        (rewrite(NodeClocks, "_offsets", ("> self._skew_max_ms", "> 0")),),
    ),
)
