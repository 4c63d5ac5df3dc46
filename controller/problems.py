"""Joins the problems of a controller and those that brokers have sent into one report of bounded size. Pure."""

from collections.abc import Iterator, Mapping
from typing import Final

from ..cluster.features import METADATA_VERSION
from ..cluster.image import MetadataImage
from ..node.problems import Finding, Problems, bounded_report, latest_events
from ..proto.identifiers import BrokerId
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

    for problem in filter(is_removed, own.current()):
        own.clear(problem.kind, problem.topic, problem.partition, broker_id=problem.broker_id)


def check_quorum_size(image: MetadataImage, *, is_only_voter: bool) -> Iterator[Finding]:
    """Finds whether several brokers depend on this controller alone. A broker and its workers count as one."""
    if is_only_voter and len(image.brokers) - len(image.workers) > 1:
        message = (
            "It is the only controller of several brokers. While it is down, no failed leader is replaced, and if its "
            "disk is lost, the cluster must be recovered. Add two more controllers."
        )
        yield Finding(ProblemKind.SINGLE_CONTROLLER, message)


def check_upgrade(image: MetadataImage) -> Iterator[Finding]:
    """Finds whether this controller supports a newer metadata.version than the cluster has."""
    if image.metadata_version < METADATA_VERSION:
        message = (
            f"The upgrade is not finalized: metadata.version is {image.metadata_version}, and this version of Klamm "
            f"supports {METADATA_VERSION}. Once all nodes run it and you no longer need to roll back, run `klamm "
            "features upgrade`."
        )
        yield Finding(ProblemKind.UPGRADE_NOT_FINALIZED, message)


def check_disk(folder: str, *, total_bytes: int, free_bytes: int, was_nearly_full: bool) -> Iterator[Finding]:
    """Finds whether the disk with this controller's folder is full or nearly full."""
    advice = (
        "A controller that cannot write leaves the quorum. Enlarge the disk, or remove the files of other programs."
    )
    percent = 11 if was_nearly_full else 10  # so that the notice does not flicker
    if free_bytes < _FULL_BELOW_BYTES:
        yield Finding(ProblemKind.DISK_IS_FULL, f"The disk of {folder} is full. {advice}")
    elif free_bytes * 100 < total_bytes * percent:
        message = f"The disk of {folder} has only about a tenth of its space left, or less. {advice}"
        yield Finding(ProblemKind.DISK_FILLS_UP, message)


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
        share = bounded_report(sent.problems, max(1, BROKERS_PROBLEMS_MAX // len(brokers)))
        report.problems.extend(share.problems)
        report.events.extend(latest_events(sent.events, max(1, BROKERS_EVENTS_MAX // len(brokers))))
        report.faults_left_out += sent.faults_left_out + share.faults_left_out
        report.notices_left_out += sent.notices_left_out + share.notices_left_out
    report.unheard_brokers.extend(
        broker_id
        for broker_id, broker in sorted(image.brokers.items())
        if not broker.fenced and broker_id not in brokers
    )
    return report
