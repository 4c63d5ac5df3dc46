"""Bugs in the SDK's consumer that ordinary programs meet. They are hunted in the world of such programs."""

from typing import Final

from klamm.client.consume.callers import Callers
from klamm.client.consume.consumer_core import ConsumerCore
from klamm.client.consume.group.offsets import GroupOffsets
from klamm.client.consume.record_loop import PollTimer
from simulator.mutants.mutant import Change, Mutant, rewrite


def _mutant(name: str, does: str, breaks: str, change: Change) -> Mutant:
    return Mutant(name, does, breaks, (49,), (change,), world="programs")


MUTANTS: Final = (
    _mutant(
        "loop_polls_once_for_a_batch",
        "A loop polls only when it has run out of records.",
        "A slow loop leaves its group, and repeats the batch for ever.",
        rewrite(PollTimer, "restart", ("_POLL_INTERVAL_S", "3600")),
    ),
    _mutant(
        "record_in_progress_is_committed",
        "An automatic commit includes the record that the program works on.",
        "A program that stops half-way loses it.",
        rewrite(GroupOffsets, "finished", ("self._callers.in_progress().items()", "()")),
    ),
    _mutant(
        "read_finishes_records_of_other_tasks",
        "A read counts the records of all tasks as finished.",
        "Tasks that share a consumer lose records when they stop.",
        rewrite(Callers, "finish", ("caller.finish()", "self.finish_all()")),
    ),
    _mutant(
        "subscribe_drops_all_positions",
        "A new subscription forgets the positions of the topics that stay.",
        "A consumer without a group repeats or skips records.",
        rewrite(ConsumerCore, "_dropped_by", (" if not subscription.includes(partition.topic)", "")),
    ),
    _mutant(
        "subscription_is_lost_while_leaving",
        "A subscription that is made while the consumer leaves its group is not passed on.",
        "The program waits for ever.",
        rewrite(ConsumerCore, "_leave", ("self._watch_subscription()", "pass")),
    ),
)
