"""Joins the problems of a controller and those that brokers have sent into one report of bounded size. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ..cluster.image import MetadataImage
from ..cluster.problems import Problems
from ..proto.identifiers import NONE_ID, BrokerId
from ..proto.problems import is_fault
from ..proto.problems_pb2 import Problem, ProblemKind, ProblemReport

_FULL_BELOW_BYTES: Final = 16 << 20
"""Below this, a controller no longer renews its spare space (raft/durable_files.py)."""
BROKERS_PROBLEMS_MAX: Final = 1_000
"""The limit for all brokers together. Each gets an equal share, so that one with many problems does not hide the
others.
"""
BROKERS_EVENTS_MAX: Final = 200


def forget_removed(own: Problems, image: MetadataImage) -> None:
    """Ends the controller's problems with topics and brokers that no longer exist."""

    def is_removed(problem: Problem) -> bool:
        if problem.kind == ProblemKind.CONTROLLERS_BEHIND:  # that the image lacks them may be the problem
            return False
        if problem.topic and problem.topic not in image.topics:
            return True
        return problem.broker_id >= 0 and BrokerId(problem.broker_id) not in image.brokers

    own.clear_where(is_removed)


def report_single_controller(own: Problems, image: MetadataImage, *, is_only_voter: bool) -> None:
    """Reports if several brokers depend on this controller alone. A broker and its workers count as one."""
    if is_only_voter and len(image.brokers) - len(image.workers) > 1:
        message = (
            "It is the only controller of several brokers. While it is down, no failed leader is replaced, and if its "
            "disk is lost, the cluster must be recovered. Add two more controllers."
        )
        own.report("", NONE_ID, ProblemKind.SINGLE_CONTROLLER, message)
    else:
        own.clear("", NONE_ID, ProblemKind.SINGLE_CONTROLLER)


def report_disk(own: Problems, folder: str, *, total_bytes: int, free_bytes: int) -> None:
    """Reports if the disk with this controller's folder is full or nearly full."""
    is_full = free_bytes < _FULL_BELOW_BYTES
    percent = 11 if own.has("", NONE_ID, ProblemKind.DISK_FILLS_UP) else 10  # so that the notice does not flicker
    is_nearly_full = not is_full and free_bytes * 100 < total_bytes * percent
    for kind, applies, state in (
        (ProblemKind.DISK_IS_FULL, is_full, "is full"),
        (ProblemKind.DISK_FILLS_UP, is_nearly_full, "has only about a tenth of its space left, or less"),
    ):
        if applies:
            message = (
                f"The disk of {folder} {state}. A controller that cannot write leaves the quorum. Enlarge the disk, "
                "or remove the files of other programs."
            )
            own.report("", NONE_ID, kind, message)
        else:
            own.clear("", NONE_ID, kind)


def damaged_replicas(brokers: Mapping[BrokerId, ProblemReport]) -> set[tuple[str, int, int]]:
    """Returns the topic, partition and broker of each replica that waits for a repair."""
    return {
        (problem.topic, problem.partition, broker_id)
        for broker_id, sent in brokers.items()
        for problem in sent.problems
        if problem.kind in (ProblemKind.DAMAGED, ProblemKind.UNREPAIRABLE)
    }


def cluster_report(own: Problems, brokers: Mapping[BrokerId, ProblemReport], image: MetadataImage) -> ProblemReport:
    """Returns the problems of the whole cluster (rule 44).

    `brokers` has the last report of each broker with a session.
    """
    forget_removed(own, image)
    report = ProblemReport()
    report.CopyFrom(own.summary())
    for broker_id, sent in sorted(brokers.items()):
        if broker_id not in image.brokers:
            continue
        share = max(1, BROKERS_PROBLEMS_MAX // len(brokers))
        faults_left_out = sum(is_fault(problem.kind) for problem in sent.problems[share:])
        report.problems.extend(sent.problems[:share])
        report.events.extend(sent.events[-max(1, BROKERS_EVENTS_MAX // len(brokers)) :])
        report.faults_left_out += sent.faults_left_out + faults_left_out
        report.notices_left_out += sent.notices_left_out + len(sent.problems[share:]) - faults_left_out
    report.unheard_brokers.extend(
        broker_id
        for broker_id, broker in sorted(image.brokers.items())
        if not broker.fenced and broker_id not in brokers
    )
    return report
