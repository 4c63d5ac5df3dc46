"""Joins the acknowledgements of neighboring jobs, so that a partition's state changes once for all of them. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from ...proto.forwarding_pb2 import ForwardedAcknowledgement
from ...proto.records_pb2 import RELEASE
from ..shares.delivery import Acknowledgement, AcknowledgeType


class JobRun(NamedTuple):
    """The acknowledgements of consecutive offsets, which are the same in everything else, including their claims."""

    topic: str
    partition: int
    claim: bytes
    acknowledgement: Acknowledgement
    places: Sequence[int]
    """For each offset, the index of its acknowledgement in the request."""

    def singles(self) -> list[JobRun]:
        """Returns a run for each job."""
        return [
            self._replace(
                acknowledgement=self.acknowledgement._replace(first_offset=offset, last_offset=offset), places=[place]
            )
            for offset, place in enumerate(self.places, self.acknowledgement.first_offset)
        ]


def runs_of(asked: Sequence[ForwardedAcknowledgement]) -> list[JobRun]:
    """Returns the runs in a request. They are sorted by offset, because concurrent jobs finish in any order.

    Acknowledgements of the same job keep their order. A release stays alone, because each job has a pause of its own.
    """
    rows = sorted(
        (job.topic, job.partition, job.offset, place, (job.claim, job.outcome, job.reason, job.delay_ms))
        for place, job in enumerate(asked)
    )
    firsts = []
    places: list[int] = []
    expected = None
    for topic, partition, offset, place, details in rows:
        if (topic, partition, offset, details) != expected:
            places = []
            firsts.append((topic, partition, offset, details, places))
        places.append(place)
        is_release = details[1] == RELEASE
        expected = None if is_release else (topic, partition, offset + 1, details)

    runs = []
    for topic, partition, offset, (claim, outcome, reason, delay_ms), places in firsts:
        acknowledgement = Acknowledgement(offset, offset + len(places) - 1, AcknowledgeType(outcome), reason, delay_ms)
        runs.append(JobRun(topic, partition, claim, acknowledgement, places))
    return runs
