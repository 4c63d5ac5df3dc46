"""Bugs in the delivery of delayed records. They are hunted in the small world of delays."""

from typing import Final

from klamm.broker.delays.ladder import Step
from klamm.broker.delays.mover import Mover
from klamm.broker.delays.movers import Movers
from klamm.broker.log.recovery.loader import LogLoader
from klamm.broker.replication.log_starts import LogStarts
from klamm.broker.shares.led_partition import LedPartition
from klamm.broker.shares.postponer import Postponer
from klamm.broker.shares.share_partition import SharePartition
from simulator.mutants.mutant import Change, Mutant, rewrite
from simulator.oracles.breach import Rule


def _mutant(name: str, does: str, breaks: str, rule: Rule, *changes: Change) -> Mutant:
    return Mutant(name, does, breaks, (rule,), changes, world="delays")


MUTANTS: Final = (
    _mutant(
        "rest_of_a_delay_is_rounded_down",
        "A record is delivered when less time is left than the shortest level takes.",
        "It arrives early.",
        "D1",
        rewrite(Step, "add", ("due_ms > self._now_ms:", "due_ms > self._now_ms + WAITS_MS[0]:")),
    ),
    _mutant(
        "due_by_the_own_clock",
        "A mover decides by its machine's clock, whatever the other nodes say.",
        "One fast clock delivers records early.",
        "D1",
        rewrite(Mover, "_new_step", ("earliest_wall_ms(self._clock)", "self._clock.wall_ms()")),
    ),
    _mutant(
        "deleted_while_it_is_copied",
        "A step deletes its records without waiting for their copies.",
        "A crash at that moment loses them.",
        "D2",
        rewrite(
            Mover,
            "_finish",
            ("await asyncio.gather(*writes, return_exceptions=True)", "[asyncio.gather(*writes) and None]"),
        ),
    ),
    _mutant(
        "refused_record_is_dropped",
        "A due record that its topic refuses is not put back into the ladder.",
        "It is gone, although the limit may be raised again.",
        "D2",
        rewrite(Mover, "_write", ("number = level_for(REFUSED_WAIT_MS)", "return None")),
    ),
    _mutant(
        "moved_records_return_after_a_kill",
        "A start takes the log start of a ladder from the last checkpoint.",
        "Each level repeats the work of the last seconds.",
        "D3",
        rewrite(LogLoader, "_find_start", (", state.stored.hidden_below", "")),
    ),
    _mutant(
        "step_ends_before_the_followers_know",
        "A step ends as soon as the leader has deleted its records.",
        "The next leader repeats steps that have ended.",
        "D3",
        rewrite(Movers, "_delete_moved", ("[deletion], _WAIT_MS", "[deletion], 0"), ("if outcome.error:", "if False:")),
    ),
    _mutant(
        "replica_joins_without_the_log_start",
        "A follower of a ladder joins the ISR as soon as it has all records.",
        "If it is elected at once, it repeats the steps that it has missed.",
        "D3",
        rewrite(LogStarts, "may_join", ("self._config.tiered or", "True or")),
    ),
    _mutant(
        "new_leader_moves_at_once",
        "A new leader does not wait for the last step of its predecessor.",
        "A planned change of leader delivers records twice.",
        "D3",
        rewrite(Movers, "metadata_applied", ("has_predecessor and", "False and")),
    ),
    _mutant(
        "planned_stop_interrupts_the_step",
        "A broker that stops does not wait for its steps.",
        "A rolling restart delivers records twice.",
        "D3",
        rewrite(Movers, "stop", ("finishes_steps and", "False and")),
    ),
    _mutant(
        "idle_mover_watches_once",
        "A mover whose log is empty for the second time does not watch it.",
        "New records wait until the metadata change.",
        "D4",
        rewrite(Mover, "_move", (" or self._watch.done", "")),
    ),
    # --- released jobs ---------------------------------------------------------------------------------------------
    _mutant(
        "released_job_is_final_without_its_copy",
        "A released job becomes final although it is too large to copy.",
        "It is lost.",
        "S3",
        rewrite(Postponer, "_copy", ("is_copied=False", "is_copied=True")),
    ),
    _mutant(
        "delay_confirmed_before_the_copy",
        "The leader confirms a release with a delay without waiting for the ladder.",
        "The next leader delivers the job early.",
        "D5",
        rewrite(LedPartition, "acknowledge", ("if releases and", "if False and")),
    ),
    _mutant(
        "copy_is_due_too_soon",
        "A copy is due after half of its pause.",
        "The job comes back early.",
        "D5",
        rewrite(Postponer, "_copy_all", ("wall_ms + left_ms", "wall_ms + left_ms // 2")),
    ),
    _mutant(
        "copy_starts_afresh",
        "A mover writes copies of jobs in batches without their flag.",
        "A failing job never runs out of attempts, and every group gets each retry.",
        "D5",
        rewrite(Mover, "_append", ("attributes & RETRY_FLAG", "0")),
    ),
    _mutant(
        "delay_costs_an_attempt",
        "The copy of a job that was released with a delay counts that delivery.",
        "A job that only waits becomes a dead letter.",
        "D5",
        rewrite(SharePartition, "_take_back", ("delivery_count - 1\n", "delivery_count - (not is_postponed)\n")),
    ),
    _mutant(
        "own_copy_is_skipped",
        "A group takes its own copies without attempts for those of another group.",
        "A job that is delayed at its first delivery never comes back.",
        "S3",
        rewrite(SharePartition, "adopt", ("count or attempts is None", "count or not attempts")),
    ),
)
