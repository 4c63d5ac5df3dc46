"""Bugs by which the status calls a cluster healthy that is not, or names the wrong cause (rule 44)."""

from typing import Final

from klamm.broker.membership.lifecycle import BrokerLifecycle
from klamm.controller.session_driver import SessionDriver
from klamm.node.links.link_watch import LinkWatch
from klamm.proto.links import LinkMap
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "problems_only_at_session_start",
        "A broker sends its problems in the first heartbeat of a session, and not when they change.",
        "Rule 44",
        (44,),
        (rewrite(BrokerLifecycle, "_make_heartbeat", ("None if problems is reported else", "None if reported else")),),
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
    Mutant(
        "dead_node_is_a_broken_link",
        "A node reports a broken link to every node that does not answer its probes.",
        "Rule 44: the other node may be dead.",
        (44,),
        (rewrite(LinkMap, "broken_links", (" if self._was_running_during(failure, now_ms)", "")),),
    ),
    Mutant(
        "link_reports_not_passed_on",
        "A node answers a probe with its own report only.",
        "Rule 44: only a third node can tell that both ends of a broken link are running.",
        (44,),
        (rewrite(LinkWatch, "Probe", ("self.reports()", "self.reports()[:1]")),),
    ),
)
