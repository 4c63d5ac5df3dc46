"""The faults of a cluster with their counts, and the decision whether a fault hits a request. It does no I/O."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenRequest

_WRITES: Final = frozenset({
    "Produce", "OffsetCommit", "TxnOffsetCommit", "InitProducerId", "AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn",
})  # fmt: skip
_NOT_DONE: Final = frozenset({
    "NOT_LEADER_OR_FOLLOWER", "UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_ENOUGH_REPLICAS",
    "NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS", "CONCURRENT_TRANSACTIONS",
})  # fmt: skip
"""A broker returns these errors for a write that came too early or to the wrong broker. The client then retries."""


@dataclass(frozen=True, slots=True)
class FaultStatus:
    """The current state of a fault."""

    id: int
    rule: FaultRule
    matched: int
    """The number of requests that its selector has matched while it had hits left."""
    hits: int
    held: tuple[SeenRequest, ...]
    """The requests that it holds now."""
    is_removed: bool


@dataclass(slots=True)
class CountedFault:
    """A fault and its counts."""

    id: int
    rule: FaultRule
    random: Random
    matched: int = 0
    hits: int = 0
    reached: int = 0  # the hits that have taken effect, which for some actions is later
    last_reached: SeenRequest | None = None
    held: dict[str, SeenRequest] = field(default_factory=dict)
    is_removed: bool = False
    outage_end: float | None = None  # on the clock of the requests; None until the outage has begun

    @property
    def is_armed(self) -> bool:
        """True if it has hits left. An outage is limited by its time instead."""
        times = self.rule.selector.times
        return not self.is_removed and (times is None or self.hits < times or self.rule.action.kind == "outage")

    def is_in_outage(self, request: SeenRequest) -> bool:
        """Returns True if the request came before the end of the outage. The first such request begins it."""
        if self.outage_end is None:
            self.outage_end = request.began + (self.rule.action.seconds or 0)
        return request.began < self.outage_end

    def status(self) -> FaultStatus:
        return FaultStatus(self.id, self.rule, self.matched, self.hits, tuple(self.held.values()), self.is_removed)


class FaultTable:
    """All faults that were ever added, so that their counts can still be read after they are removed."""

    def __init__(self) -> None:
        self._faults: dict[int, CountedFault] = {}
        self.listed: list[CountedFault] = []
        """The faults added since the last `clear`, oldest first."""

    def __getitem__(self, fault_id: int) -> CountedFault:
        """Returns the fault with this id.

        :raises ValueError: there is none with this id
        """
        if fault_id not in self._faults:
            raise ValueError(f"there is no fault {fault_id}")
        return self._faults[fault_id]

    def add(self, rule: FaultRule) -> CountedFault:
        fault = CountedFault(len(self._faults) + 1, rule, Random(rule.selector.seed))
        self._faults[fault.id] = fault
        self.listed.append(fault)
        return fault

    def remove(self, fault_id: int) -> None:
        self[fault_id].is_removed = True
        self[fault_id].held.clear()

    def clear(self) -> None:
        for fault in self.listed:
            self.remove(fault.id)
        self.listed = []

    def decide(self, fault_ids: Sequence[int], request: SeenRequest, *, after_work: bool) -> list[CountedFault]:
        """Counts a request for these faults, and returns those that hit it, in the order in which they act.

        Delays, outages and throttles combine with other faults. Among the other faults only the oldest hits, and the
        rest wait for the next request. A fault that waits for the nth response counts requests before their work. It is
        returned if this is the nth request, and the broker asks about it again after the work.
        """
        chosen: list[CountedFault] = []
        other: list[CountedFault] = []
        for fault in (self._faults[fault_id] for fault_id in fault_ids):
            selector = fault.rule.selector
            action = fault.rule.action
            if fault.is_armed and not (after_work and selector.nth > 1):
                fault.matched += 1
            if not fault.is_armed or fault.matched < selector.nth:
                continue
            if action.kind == "outage" and not fault.is_in_outage(request):
                continue
            if action.hits_response(request.api) and not after_work:
                chosen.append(fault)
            elif (other and not action.only_slows) or _was_not_done(fault.rule, request):
                continue
            elif fault.random.random() < selector.rate:
                fault.hits += 1
                (chosen if action.only_slows else other).append(fault)
        return chosen + other


def _was_not_done(rule: FaultRule, request: SeenRequest) -> bool:
    """Returns True if the fault needs work that was done, and the broker did none.

    Without this check, a test of a lost response would pass by luck whenever the first request meets a topic that is
    still being created.
    """
    if rule.selector.times is None or request.api not in _WRITES or request.error not in _NOT_DONE:
        return False
    return all(
        partition.error
        for partition in request.partitions
        if rule.selector.selects(partition.topic, partition.partition)
    )
