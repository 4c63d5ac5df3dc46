"""A node's table of links: what its own probes have found, what other nodes report, and whom to probe next. Pure.

`link_watch.py` fills the table. The ISR, the elections, the followers' streams, the check for being isolated and the
status all read it. docs/internals/failure-detection.md explains how they work together.

Most links get a small probe at regular times. A link that something is waiting for is probed on demand, which is all
the probing that a local cluster needs, and which keeps detection fast in a large one:

    ask_soon  small probes, every second
    suspect   probes of all sizes, every second. The other broker learns of that, and checks its own link to this one
"""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from ...proto.links import Failure, LinkMap, Node, Report
from ...proto.links_pb2 import LinkReport
from .link import Link, LinkState, Size, Target

FAST_INTERVAL_MS: Final = 1_000
"""The time between two probes of a broker, and of any node that is in demand."""
SLOW_INTERVAL_MS: Final = 2_000
"""The time between two probes of a controller, and between two calls of `LinkTable.node_ran`."""
PROBES_PER_SECOND_MAX: Final = 4
"""In a large cluster the intervals grow, so that a node sends about this many regular probes."""
DEMAND_MS: Final = 1_500
"""How long a demand lasts unless it is repeated."""
STALL_MS: Final = 4_000
"""If the watch has not run for this long, the node was paused or too busy, and its misses say nothing about links."""
_LARGE_PAUSE_FACTOR: Final = 10
_LARGE_PAUSE_MS_MAX: Final = 4_000
"""The pause after a large probe is ten times its duration, up to this limit, so a narrow link is left to records."""


class LinkTable:
    """The links of one node. Times are monotonic, in milliseconds."""

    def __init__(
        self, node: Node, version: str = "", timeout_factor: float = 1.0, hears_controller: Callable[[], bool] = bool
    ) -> None:
        """Creates a table without links. `version` is Klamm's, and `timeout_factor` is from the node's network.

        `hears_controller` says whether this node is a broker whose heartbeats are answered.
        """
        self.node: Final = node
        self.links: Final[dict[Node, Link]] = {}
        self.on_demand: Callable[[Link], None] = lambda _: None
        """Called when a link may be due sooner than before."""
        self._hears_controller = hears_controller
        self._version = version
        self._timeout_factor = timeout_factor
        self._reports = LinkMap()
        self._intervals_ms: dict[Node, float] = {}  # of the regular probes
        self._wanted_until_ms: dict[Node, int] = {}
        self._checked_until_ms: dict[Node, int] = {}  # with all sizes, because either end suspects the link
        self._suspected_until_ms: dict[Node, int] = {}  # by this end
        self._running_since_ms = 0
        self._ran_ms: int | None = None

    # --- whom to probe, and when -----------------------------------------------------------------------------

    def set_targets(self, targets: Mapping[Node, Target]) -> None:
        """Keeps one link for each target, apart from this node. A link begins again if its target has changed."""
        for node, link in list(self.links.items()):
            if targets.get(node) != link.target:
                del self.links[node]
                for demands in (self._wanted_until_ms, self._checked_until_ms, self._suspected_until_ms):
                    demands.pop(node, None)
        for node, target in targets.items():
            if node != self.node and node not in self.links:
                self.links[node] = Link(node, target, self._timeout_factor)
        regular = [node for node, link in self.links.items() if link.target.is_regular]
        broker_count = sum(not node.is_controller for node in regular)
        of_brokers_ms = max(FAST_INTERVAL_MS, 1000 * broker_count / PROBES_PER_SECOND_MAX)
        of_controllers_ms = max(SLOW_INTERVAL_MS, 1000 * len(regular) / PROBES_PER_SECOND_MAX)
        self._intervals_ms = {node: of_controllers_ms if node.is_controller else of_brokers_ms for node in regular}

    def ask_soon(self, node: Node, now_ms: int) -> None:
        """Asks for small probes of a node, for the next `DEMAND_MS`. A node that is no target is ignored."""
        if (link := self.links.get(node)) is not None:
            self._wanted_until_ms[node] = now_ms + DEMAND_MS
            self.on_demand(link)

    def suspect(self, node: Node, now_ms: int) -> None:
        """Asks for probes of all sizes from both ends of the link to a broker, for the next `DEMAND_MS`."""
        if node in self.links:
            self._suspected_until_ms[node] = now_ms + DEMAND_MS
            self._check(node, now_ms)

    def _check(self, node: Node, now_ms: int) -> None:
        self._checked_until_ms[node] = now_ms + DEMAND_MS
        self.ask_soon(node, now_ms)

    def wait_ms(self, link: Link, now_ms: int) -> float:
        """Returns how long it is until the next attempt on a link is due. It is infinite if nobody needs one."""
        if link.failure is None and self.needs_padded_probes(link, now_ms):
            return 0
        if now_ms < self._wanted_until_ms.get(link.node, 0):
            interval_ms: float = FAST_INTERVAL_MS
        elif link.state is LinkState.BROKEN:
            # Its broker may be fenced by now, and must not find an old break in its way when it returns.
            interval_ms = min(SLOW_INTERVAL_MS, self._intervals_ms.get(link.node, math.inf))
        elif link.node in self._intervals_ms:
            interval_ms = self._intervals_ms[link.node]
        elif link.failure is not None:
            interval_ms = SLOW_INTERVAL_MS  # only an answer can end the failure
        else:
            return math.inf
        return 0 if link.attempt_ms is None else max(0, link.attempt_ms + interval_ms - now_ms)

    def needs_padded_probes(self, link: Link, now_ms: int) -> bool:
        """Returns True if the medium and the large probe should follow the small one."""
        if now_ms >= self._checked_until_ms.get(link.node, 0):
            return False
        if link.passed_large_ms is None:
            return True
        pause_ms = min(_LARGE_PAUSE_FACTOR * link.took_ms[Size.LARGE], _LARGE_PAUSE_MS_MAX)
        return now_ms - link.passed_large_ms >= max(pause_ms, FAST_INTERVAL_MS)

    # --- what the probes find --------------------------------------------------------------------------------

    def attempt_began(self, link: Link, size: Size, now_ms: int) -> None:
        """Notes that a probe is being sent."""
        link.attempt_began(size, now_ms, self.report_of(link.node))

    def missed(self, link: Link, now_ms: int, wall_ms: int) -> None:
        """Notes that the latest attempt has had no answer in time, unless this node has stalled during it."""
        assert link.attempt_ms is not None
        if link.attempt_ms >= self._running_since(now_ms):
            link.missed(now_ms, wall_ms, self.report_of(link.node))

    def answered(self, link: Link, now_ms: int) -> None:
        """Notes that a probe has been answered."""
        if link.state is not LinkState.ANSWERING:
            for other in self.links.values():
                other.other_link_returned(link.node)
        link.answered(now_ms)

    def node_ran(self, now_ms: int) -> None:
        """Notes that this node is running. After a stall, it forgets all misses that have not led to a break."""
        if self._has_stalled(now_ms):
            self._running_since_ms = now_ms
            for link in self.links.values():
                if link.state is LinkState.SILENT:
                    link.forget_misses()
        self._ran_ms = now_ms

    def _has_stalled(self, now_ms: int) -> bool:
        return self._ran_ms is None or now_ms - self._ran_ms > STALL_MS

    def _running_since(self, now_ms: int) -> int:
        return now_ms if self._has_stalled(now_ms) else self._running_since_ms

    # --- reports ---------------------------------------------------------------------------------------------

    def own_report(self, now_ms: int) -> Report:
        """Returns what this node says about itself."""
        failures = (
            link.failure._replace(is_cut=link.state is LinkState.BROKEN)
            for link in self.links.values()
            if link.failure is not None
        )
        suspected = (node.node_id for node, until_ms in self._suspected_until_ms.items() if now_ms < until_ms)
        return Report(
            node=self.node,
            running_since_ms=self._running_since(now_ms),
            made_ms=now_ms,
            failures=() if self._has_stalled(now_ms) else tuple(failures),
            version=self._version,
            hears_controller=self._hears_controller(),
            suspected_brokers=tuple(suspected),
        )

    def reports(self, now_ms: int) -> list[LinkReport]:
        """Returns this node's report, and the recent ones of other nodes."""
        others = (report for report in self._reports.recent(now_ms) if report.node != self.node)
        return [report.to_message(now_ms) for report in (self.own_report(now_ms), *others)]

    def report_of(self, node: Node) -> Report | None:
        """Returns the newest report of another node, if there is one."""
        return self._reports.report_of(node)

    def break_at_either_end(self, link: Link, now_ms: int) -> Failure | None:
        """Returns the failed probes that show a broken link: this node's own, or those in the other's fresh report."""
        if link.state is LinkState.BROKEN:
            return link.failure
        report = self.report_of(link.node)
        if report is None or now_ms - report.made_ms > SLOW_INTERVAL_MS:
            return None
        return next((failure for failure in report.failures if failure.is_cut and failure.target == self.node), None)

    def take_answer(self, reports: Iterable[LinkReport], asked_ms: int, now_ms: int) -> None:
        """Takes the reports in the answer to a probe that was sent at `asked_ms`."""
        for report in self._reports.merge(reports, asked_ms):
            is_suspected = not self.node.is_controller and self.node.node_id in report.suspected_brokers
            if is_suspected and report.node in self.links:
                self._check(report.node, now_ms)

    def take_report(self, report: LinkReport, now_ms: int) -> None:
        """Takes the report that another node has sent with its probe or its heartbeat."""
        # Right after a stall, the message may have waited so long that its sender is dead by now.
        if now_ms - self._running_since(now_ms) >= SLOW_INTERVAL_MS:
            self.take_answer([report], now_ms, now_ms)

    def broken_links(self, now_ms: int) -> list[Failure]:
        """Returns the links of this node that the status calls broken (rule 44)."""
        return self._reports.broken_links(self.own_report(now_ms), now_ms)
