"""Bugs in how brokers and controllers deal with a link or a connection that fails between them."""

from typing import Final

from klamm.broker.detection.controller_search import ControllerSearch
from klamm.broker.detection.controller_tracker import ControllerTracker
from klamm.controller.contacts import Contacts
from klamm.controller.liveness import Liveness
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "half_connected_controller_stays",
        "An active controller keeps its role although a standby hears more brokers.",
        "Rule 52: healthy brokers stay fenced for as long as the links are broken.",
        (52,),
        (rewrite(Contacts, "better_standby", ("if count > own_count", "if False")),),
    ),
    Mutant(
        "role_goes_round",
        "An active controller also hands over to a standby that hears just as many brokers.",
        "Rule 52: the standby hands the role back.",
        (52, 32),
        (rewrite(Contacts, "better_standby", ("> own_count", ">= own_count and node_id != self._node_id")),),
    ),
    Mutant(
        "metadata_only_from_the_active_controller",
        "A broker that cannot reach the active controller reads no metadata from a standby.",
        "Rule 52: it does not learn that others lead its partitions, and keeps its clients waiting.",
        (52,),
        (rewrite(ControllerSearch, "_run_round", ("self._on_standbys(standbys)", "pass")),),
    ),
    Mutant(
        "silent_connection_is_kept",
        "A broker keeps a silent connection to the active controller although a new one works.",
        "Rule 52: its session expires before gRPC gives the connection up.",
        (52,),
        (
            rewrite(
                ControllerTracker,
                "_accept_connection",
                ("if may_be_loading and not self._standby_choice.try_move(link, seen):", "if True:"),
            ),
        ),
    ),
    Mutant(
        "reset_taken_for_a_crash",
        "A broker whose stream broke is fenced after the grace, although its port is open.",
        "Rule 52: over a long link, it cannot connect again that soon.",
        (52,),
        (rewrite(Liveness, "why_dead", ("is State.STREAM_BROKEN", "in (State.STREAM_BROKEN, State.PORT_OPEN)")),),
    ),
)
