"""Turns the problems that nodes report into the public types. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from ...proto import problems_pb2 as pb
from ...proto.identifiers import NONE_ID
from ...proto.links import LinkMap, broken_links_message
from ...proto.problems import declared_traits, severity_of
from ..structs import HiddenTopics, Problem, ProblemList

if TYPE_CHECKING:
    from ...proto.broker_pb2 import DescribeClusterResponse
    from ...proto.controller_pb2 import DescribeQuorumResponse


def problem_list(
    quorum: DescribeQuorumResponse | None,
    brokers: Sequence[DescribeClusterResponse] = (),
    controllers: Sequence[DescribeQuorumResponse] = (),
) -> ProblemList:
    """Joins what the active controller has collected with the responses of nodes that were asked directly.

    What a broker says itself is newer than its last heartbeat, and is there even if it reaches no controller.
    Brokers also pass on the reports of the standby controllers, and each of those counts once.
    """
    collected = pb.ProblemReport() if quorum is None else quorum.problems
    direct: Mapping[int, pb.ProblemReport] = {
        broker.broker_id: broker.own_problems for broker in brokers if broker.HasField("own_problems")
    }
    standbys = {node_id: report for broker in brokers for node_id, report in sorted(broker.standby_problems.items())}
    standbys |= {controller.controller_id: controller.problems for controller in controllers}
    others = [report for node_id, report in standbys.items() if quorum is None or node_id != quorum.controller_id]

    def joined(field: str) -> list[pb.Problem]:
        return [
            *(
                problem
                for problem in getattr(collected, field)
                if problem.controller_id >= 0 or problem.broker_id not in direct
            ),
            *(problem for report in direct.values() for problem in getattr(report, field)),
            *(problem for other in others for problem in getattr(other, field) if problem.controller_id >= 0),
        ]

    # A node knows only the links on its side of a broken link, so they are worked out again from the reports of all.
    problems = [problem for problem in joined("problems") if problem.kind != pb.ProblemKind.LINK_BROKEN]
    problems += _link_problems(link_map((*brokers, *controllers, *filter(None, [quorum]))))
    problems.sort(key=lambda problem: (problem.topic, problem.partition, problem.broker_id, problem.kind))
    # Only the active controller has sessions. Without one, every broker would seem to be late.
    has_active = quorum is not None and quorum.active_controller_id != NONE_ID
    unheard = collected.unheard_brokers if has_active else ()
    return ProblemList(
        faults=tuple(_problem(problem) for problem in problems if problem.traits.is_fault),
        notices=tuple(_problem(problem) for problem in problems if not problem.traits.is_fault),
        events=tuple(map(_problem, sorted(joined("events"), key=lambda event: event.time_ms))),
        faults_left_out=max(collected.faults_left_out, sum(report.faults_left_out for report in direct.values())),
        notices_left_out=max(collected.notices_left_out, sum(report.notices_left_out for report in direct.values())),
        unheard_brokers=tuple(broker for broker in unheard if broker not in direct),
    )


def link_map(responses: Iterable[DescribeClusterResponse | DescribeQuorumResponse]) -> LinkMap:
    """Joins what nodes know about the links between them. Its present is the time 0."""
    links = LinkMap()
    for response in responses:
        links.merge(response.links, 0)
    return links


def _link_problems(links: LinkMap) -> list[pb.Problem]:
    return [
        pb.Problem(
            kind=pb.ProblemKind.LINK_BROKEN,
            traits=declared_traits(pb.ProblemKind.LINK_BROKEN),
            partition=NONE_ID,
            broker_id=NONE_ID if source.is_controller else source.node_id,
            controller_id=source.node_id if source.is_controller else NONE_ID,
            message=broken_links_message(broken),
            first_offset=NONE_ID,
            end_offset=NONE_ID,
            time_ms=min(failure.time_ms for failure in broken),
        )
        for source, broken in links.all_broken_links(0).items()
    ]


def _problem(problem: pb.Problem) -> Problem:
    traits = problem.traits
    return Problem(
        kind=traits.name,
        message=problem.message,
        topic=problem.topic or None,
        partition=_known(problem.partition),
        broker_id=_known(problem.broker_id),
        controller_id=_known(problem.controller_id),
        first_offset=_known(problem.first_offset),
        end_offset=_known(problem.end_offset),
        time_ms=problem.time_ms,
        severity=severity_of(problem),
        page=traits.page,
        group_id=problem.group_id or None,
        is_of_cluster=traits.is_of_cluster,
    )


def _known(number: int) -> int | None:
    return None if number < 0 else number


def hidden_topics(response: DescribeClusterResponse) -> HiddenTopics:
    """Returns what a broker says about the topics that this user may not describe."""
    hidden = response.hidden_topics
    return HiddenTopics(hidden.total, hidden.under_replicated, hidden.offline, hidden.under_min_isr)
