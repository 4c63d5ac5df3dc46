"""The default timeouts grow with the number of partitions, and those that an operator has set do not."""

from dataclasses import dataclass

import pytest
from klamm.controller.config import ControllerConfig
from klamm.controller.size_allowance import HOLD_MS, SizeAllowance

FILE = "node.id=1\nmetadata.log.dir=/tmp/x\ncontroller.quorum.voters=1@127.0.0.1:9293\n"


@dataclass
class Cluster:
    """The clock and the size of a cluster."""

    partitions: int
    now_ms: int = 0

    def monotonic_ms(self) -> int:
        return self.now_ms

    def wall_ms(self) -> int:
        return self.now_ms


@pytest.mark.parametrize(
    ("partitions", "expected_ms"), [(0, 0), (1_000, 0), (3_000, 2_000), (50_000, 5_000), (200_000, 20_000)]
)
def test_only_a_large_cluster_gets_more_time(partitions: int, expected_ms: int) -> None:
    assert SizeAllowance(Cluster(partitions), lambda: partitions).current_ms() == expected_ms


def test_the_time_stays_while_brokers_remove_deleted_partitions() -> None:
    cluster = Cluster(10_000, now_ms=10 * HOLD_MS)
    allowance = SizeAllowance(cluster, lambda: cluster.partitions)
    assert allowance.current_ms() == 5_000

    cluster.partitions = 0
    cluster.now_ms += HOLD_MS - 1
    assert allowance.current_ms() == 5_000
    cluster.now_ms += 1
    assert allowance.current_ms() == 0


@pytest.mark.parametrize(("line", "grows"), [("", True), ("broker.session.timeout.ms=2000", False)])
def test_a_session_timeout_that_is_set_stays_even_if_it_equals_the_default(line: str, grows: bool) -> None:
    assert ControllerConfig.parse(FILE + line).has_default_session_timeout == grows
