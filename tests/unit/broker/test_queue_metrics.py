"""What the coordinator of a queue reports when its jobs are deleted."""

import asyncio
from unittest.mock import AsyncMock, Mock

from harness.fake_clock import FakeClock
from klamm.broker.access.problems import hide_groups
from klamm.broker.groups.group_request import GroupType
from klamm.broker.monitoring.share_metrics import QueueMetrics
from klamm.broker.shares.delivery import Progress
from klamm.node.problems import Problems
from klamm.proto.problems_pb2 import ProblemKind


def test_only_a_new_deletion_is_an_event_so_that_a_restart_pages_nobody() -> None:
    clock = FakeClock()
    problems = Problems(clock, broker_id=1)
    groups = Mock()
    groups.share_groups.return_value = [Mock(type=GroupType.SHARE, group_id="mailers")]
    queues = QueueMetrics(groups, problems, clock)

    def events_after(deleted: int | None) -> int:
        progress = None if deleted is None else Mock(spec=Progress, deleted=deleted, is_expiring=False)
        share = Mock(topic="mails", partition=0, progress=progress)
        groups.share_offsets.describe = AsyncMock(return_value=Mock(partitions=[share]))
        asyncio.run(queues.refresh())
        problems.run(queues.check)
        return problems.event_counts[ProblemKind.JOBS_DELETED]

    no_answer = None
    assert [events_after(deleted) for deleted in (3, 3, no_answer, 5, 5)] == [0, 0, 0, 1, 1]
    assert [problem.kind for problem in problems.current()] == [ProblemKind.JOBS_EXPIRE]

    report = problems.summary()
    assert "'mailers'" in report.events[0].message
    hide_groups(report, lambda _: False)
    assert b"mailers" not in report.SerializeToString()
