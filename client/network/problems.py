"""Turns the problems that nodes report into the public types. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from ...proto import problems_pb2 as pb
from ...proto.problems import is_fault, kind_name
from ..structs import Problem, ProblemList

if TYPE_CHECKING:
    from ...proto.broker_pb2 import DescribeClusterResponse
    from ...proto.controller_pb2 import DescribeQuorumResponse


def problem_list(
    quorum: DescribeQuorumResponse | None,
    brokers: Iterable[DescribeClusterResponse] = (),
    controllers: Iterable[DescribeQuorumResponse] = (),
) -> ProblemList:
    """Joins what the active controller has collected with the responses of nodes that were asked directly.

    What a broker says itself is newer than its last heartbeat, and is there even if it reaches no controller.
    """
    collected = pb.ProblemReport() if quorum is None else quorum.problems
    direct: Mapping[int, pb.ProblemReport] = {
        broker.broker_id: broker.own_problems for broker in brokers if broker.HasField("own_problems")
    }
    others = [each for each in controllers if quorum is None or each.controller_id != quorum.controller_id]

    def joined(field: str) -> list[pb.Problem]:
        return [
            *(each for each in getattr(collected, field) if each.controller_id >= 0 or each.broker_id not in direct),
            *(each for report in direct.values() for each in getattr(report, field)),
            *(each for other in others for each in getattr(other.problems, field) if each.controller_id >= 0),
        ]

    problems = sorted(joined("problems"), key=lambda each: (each.topic, each.partition, each.broker_id, each.kind))
    return ProblemList(
        faults=tuple(_problem(each) for each in problems if is_fault(each.kind)),
        notices=tuple(_problem(each) for each in problems if not is_fault(each.kind)),
        events=tuple(map(_problem, sorted(joined("events"), key=lambda each: each.time_ms))),
        faults_left_out=max(collected.faults_left_out, sum(each.faults_left_out for each in direct.values())),
        notices_left_out=max(collected.notices_left_out, sum(each.notices_left_out for each in direct.values())),
        unheard_brokers=tuple(broker for broker in collected.unheard_brokers if broker not in direct),
    )


def _problem(problem: pb.Problem) -> Problem:
    return Problem(
        kind=kind_name(problem.kind),
        message=problem.message,
        topic=problem.topic or None,
        partition=_known(problem.partition),
        broker_id=_known(problem.broker_id),
        controller_id=_known(problem.controller_id),
        first_offset=_known(problem.first_offset),
        end_offset=_known(problem.end_offset),
        time_ms=problem.time_ms,
    )


def _known(number: int) -> int | None:
    return None if number < 0 else number
