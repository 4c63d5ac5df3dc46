"""Bugs in the SDK's producer that brokers cannot make up for."""

from typing import Final

from klamm.client.produce.partition_queue import PartitionQueue
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "window_forgets_what_was_acked",
        "The client counts only the batches in flight towards its limit of five, and not all batches since the oldest "
        "one without a response.",
        "Rule 17: the leader no longer recognizes the oldest batch when it is sent again, refuses it, and then gets it "
        "as a new one.",
        (17,),
        (rewrite(PartitionQueue, "may_send", ("self._place_of(self.waiting[0]) - self.in_flight[0].place", "0")),),
        prefer=("backlog",),
    ),
)
