"""Mistakes in elections that compare logs."""

from __future__ import annotations

from typing import Final

from klamm.broker.membership.peer_watch import PeerWatch
from klamm.broker.membership.suspects import Suspects
from klamm.controller.elections.leaderless import Leaderless
from klamm.controller.elections.unclean_recovery import UncleanRecovery
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "shortest_log_leads",
        "Of logs with the same history, the shortest one is elected.",
        "Rule 37, KIP-966: it may lack committed records that the others have.",
        (37, 3, 19),
        (
            rewrite(
                Leaderless,
                "_best",
                ("best = best_log(partition, logs)", "best = min(logs.values(), key=lambda log: log.tip)"),
            ),
        ),
        damage=("copies",),
    ),
    Mutant(
        "every_compared_log_in_sync",
        "All replicas that have answered go into the ISR, not only those with the best log.",
        "Rules 37 and 8: the next election may choose one that lacks committed records.",
        (37, 8, 5, 3, 19),
        (
            rewrite(
                Leaderless, "choose", ("if len(isr) == len(", "if len(isr := (*isr, *(logs.keys() - isr))) == len(")
            ),
        ),
        damage=("copies",),
    ),
    Mutant(
        "logs_described_to_nobody",
        "The active controller ignores the descriptions of logs.",
        "Rules 37 and 33: after a restart of all its replicas, a partition never gets a leader.",
        (33, 0),
        (rewrite(UncleanRecovery, "heartbeat", ("in heartbeat.leaderless_logs", "in ()")),),
        prefer=("kills",),
    ),
    Mutant(
        "unreachable_leader_stays",
        "Followers do not say that they cannot reach their leader.",
        "Rule 38: the partition takes no writes, though the followers could go on without it.",
        (38,),
        (rewrite(PeerWatch, "fill", ("extend(self._suspects.unreachable)", "extend(())")),),
        damage=("followers",),
    ),
    Mutant(
        "reopened_stream_not_suspected",
        "A follower probes its leader only if it cannot open a stream.",
        "Rule 38: a leader that loses only large messages keeps its partitions, which take no writes.",
        (38,),
        (rewrite(Suspects, "look", ("failing | reopened", "failing")),),
        world="links",
    ),
    Mutant(
        "unreachable_leader_elected_again",
        "A leader that was deposed because its followers cannot reach it takes part in the election like any replica.",
        "Rule 38: its log is the longest, by records that it could not commit, so it wins.",
        (38,),
        (rewrite(Leaderless, "_gives_way", ("successor in self.successors and", "False and")),),
        damage=("followers",),
    ),
)
