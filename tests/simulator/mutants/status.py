"""Bugs by which the status calls a cluster healthy that is not (rule 44)."""

from __future__ import annotations

from typing import Final

from klamm.broker.membership.lifecycle import BrokerLifecycle
from klamm.controller.session_driver import SessionDriver
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "problems_only_at_session_start",
        "A broker sends its problems in the first heartbeat of a session, and not when they change.",
        "Rule 44",
        (44,),
        (rewrite(BrokerLifecycle, "_send", ("None if problems is reported else", "None if reported else")),),
        damage=("segments",),
    ),
    Mutant(
        "heartbeat_clears_problems",
        "The controller takes a heartbeat without a report for one without problems.",
        "Rule 44: a broker sends its problems only when they change.",
        (44,),
        (rewrite(SessionDriver, "_heartbeat", ('if heartbeat.HasField("problems"):', "if True:")),),
        damage=("segments",),
    ),
)
