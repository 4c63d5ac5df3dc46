"""A table of links with a scripted clock, which tests fill as the prober would."""

from collections.abc import Iterable

from klamm.node.links.link import PATIENCE_MS, Link, Size, Target
from klamm.node.links.link_table import SLOW_INTERVAL_MS, LinkTable
from klamm.proto.links import Node, Report

CONTROLLER = Node(is_controller=True, node_id=9)


def broker(broker_id: int) -> Node:
    return Node(is_controller=False, node_id=broker_id)


class ScriptedTable:
    """The table of broker 1, which has been running for a while. Its targets are other brokers and one controller."""

    def __init__(self, broker_ids: Iterable[int] = (2, 3), *, is_regular: bool = True) -> None:
        self.now_ms = 100_000
        self.table = LinkTable(broker(1))
        nodes = [*map(broker, broker_ids), CONTROLLER]
        self.table.set_targets({node: Target((f"{node}:9192",), is_regular) for node in nodes})
        self.table.node_ran(self.now_ms)
        self.wait(SLOW_INTERVAL_MS)

    def link(self, broker_id: int) -> Link:
        return self.table.links[broker(broker_id)]

    def wait(self, duration_ms: int) -> None:
        """Lets time pass, in which this node runs."""
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.now_ms = min(end_ms, self.now_ms + SLOW_INTERVAL_MS)
            self.table.node_ran(self.now_ms)

    def hear_of(
        self,
        broker_id: int,
        *,
        running_ms: int = 60_000,
        hears_controller: bool = False,
        suspects: tuple[int, ...] = (),
    ) -> None:
        """Passes on a report that a broker has just made."""
        report = Report(broker(broker_id), self.now_ms - running_ms, self.now_ms, (), "", hears_controller, suspects)
        self.table.take_report(report.to_message(self.now_ms), self.now_ms)

    def answer(self, broker_id: int, size: Size = Size.SMALL, *, took_ms: int = 0) -> None:
        """Sends a probe that is answered."""
        link = self.link(broker_id)
        asked_ms = self.now_ms
        self.table.attempt_began(link, size, asked_ms)
        self.wait(took_ms)
        link.measured(size, asked_ms, self.now_ms)
        self.table.answered(link, self.now_ms)

    def miss(self, *broker_ids: int, size: Size = Size.SMALL, times: int = 1, they_run: bool = True) -> None:
        """Sends probes to these brokers that get no answer. If they run, their reports arrive during each attempt."""
        for _ in range(times):
            for broker_id in broker_ids:
                self.table.attempt_began(self.link(broker_id), size, self.now_ms)
            self.wait(PATIENCE_MS)
            for broker_id in broker_ids:
                if they_run:
                    self.hear_of(broker_id)
                self.table.missed(self.link(broker_id), self.now_ms, wall_ms=7)
