"""Bugs in how a broker starts and stops."""

from typing import Final

from klamm.broker.detection.controller_search import ControllerSearch
from klamm.broker.membership.lifecycle import BrokerLifecycle
from klamm.broker.replication.partitions import Partitions
from klamm.broker.server import BrokerServer
from klamm.controller import sessions
from klamm.controller.decisions import state
from simulator.mutants.controller import UNCHECKED
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "unfenced_before_metadata",
        "A broker asks to be unfenced, and is, before it has loaded the metadata.",
        "Rule 20, KIP-631",
        (20, 7),
        (
            rewrite(BrokerLifecycle, "_make_heartbeat", ("want_fence=not self._ready_to_unfence", "want_fence=False")),
            rewrite(
                sessions,
                "_caught_up",
                (
                    "session.metadata_end_offset is not None and session.metadata_end_offset > broker.broker_epoch",
                    "True",
                ),
            ),
        ),
    ),
    Mutant(
        "serves_before_metadata",
        "A broker does not wait for the metadata when it starts.",
        "Rules 20 and 24: it treats all of its logs as unknown.",
        (20, 24, 3, 0),
        (
            rewrite(
                BrokerServer,
                "_join_cluster",
                ("while not await components.metadata.wait_for(registration_end, WAIT_WARNING_MS):", "if False:"),
            ),
        ),
        prefer=("kills",),
    ),
    Mutant(
        "leaves_without_hand_over",
        "A broker that is told to stop does so at once, without handing over its leaderships.",
        "Rule 26",
        (26,),
        (
            rewrite(
                BrokerServer,
                "_stop_components",
                ("await components.lifecycle.controlled_shutdown(self._config.controlled_shutdown_timeout_ms)", "pass"),
            ),
        ),
        prefer=("operator",),
    ),
    Mutant(
        "leaves_and_stays_in_isr",
        "A controlled shutdown moves the leaderships, but leaves the broker in the ISRs.",
        "Rule 26, KIP-841",
        (26, 7),
        (
            rewrite(
                state,
                "decide_controlled_shutdown",
                ("isr = tuple(member for member in partition.isr if member != broker_id)", "isr = partition.isr"),
            ),
            *UNCHECKED,
        ),
        prefer=("operator",),
    ),
    Mutant(
        "slow_controller_is_never_found",
        "A broker gives up its question to a controller at the end of each round of its search.",
        "Rule 33: over a slow link it finds no active controller, and stays fenced.",
        (33, 0),
        (
            rewrite(
                ControllerSearch,
                "_run_round",
                (
                    "    return best",
                    "    while probes := self._probes.pending:\n        probes.popitem()[1].cancel()\n    return best",
                ),
            ),
        ),
        round_trip_ms=400,
    ),
    Mutant(
        "stale_epoch_produce_taken",
        "A produce request with another leader epoch than the current one is accepted.",
        "Rule 15, KIP-320",
        (15, 21),
        (
            rewrite(
                Partitions,
                "leading",
                ("if current_leader_epoch is not None and state.leader_epoch is not None:", "if False:"),
            ),
        ),
        prefer=("kills", "network"),
    ),
)
