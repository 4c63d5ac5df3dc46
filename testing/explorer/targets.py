"""The kinds of request that a test makes, as selectors that find them again in its next run. Pure.

Names that differ from run to run, such as a topic with a random suffix or a numbered client id, are left out of the
selectors. That is why the explorer looks at two runs without faults.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ...faults.fault_rule import Selector
from ...faults.seen_request import SeenRequest

READING_APIS: Final = frozenset({"Fetch", "ShareFetch"})
"""The requests with which consumers and queue workers get their records."""
_BY_TOPIC: Final = frozenset({"Produce", "Fetch", "ListOffsets"})
_NAMES: Final = ("topic", "group", "transactional_id", "client")
_TIMED: Final = frozenset({"Fetch", "Heartbeat", "ConsumerGroupHeartbeat", "Metadata", "FindCoordinator", "ShareFetch"})
"""The number of these requests depends on timing, so the middle one and the last one cannot be found again in another
run.
"""


@dataclass(frozen=True, slots=True)
class Target:
    """A kind of request."""

    selector: Selector
    requests: tuple[SeenRequest, ...]
    """The requests of this kind, from the run that had the fewest."""

    @property
    def api(self) -> str:
        """Kafka's name of the request."""
        return self.requests[0].api

    def occurrences(self) -> list[int]:
        """Returns values for `nth`, the most promising first. A request in the middle has work both before and after
        it.
        """
        count = len(self.requests)
        if self.api in _TIMED:
            return [min(count, 2)]
        return list(dict.fromkeys((count // 2 + 1, 1, count)))


def find_targets(runs: Sequence[Sequence[SeenRequest]], clients: Sequence[str], inputs: Sequence[str]) -> list[Target]:
    """Returns the kinds of request that all runs have, in the order of their first appearance.

    :param clients: if there are any, only the requests of these client ids count
    :param inputs: topics that the test writes to with a client of its own, which is not under test
    """
    named = [list(dict.fromkeys(selector for request in run for selector in _selectors(request))) for run in runs]
    stable = set.intersection(
        *({(name, getattr(request, name)) for request in run for name in _NAMES} for run in named)
    )
    targets: dict[Selector, Target] = {}
    for selector in named[-1]:
        if (clients and selector.client not in clients) or (selector.api == "Produce" and selector.topic in inputs):
            continue
        for name in _NAMES:
            if (name, getattr(selector, name)) not in stable:
                selector = _without(selector, name)
        selector = _shortest(selector, runs[-1])
        if requests := min((_matching(selector, run) for run in runs), key=len):
            targets.setdefault(selector, Target(selector, requests))
    return list(targets.values())


def _selectors(request: SeenRequest) -> Iterator[Selector]:
    topics: list[str | None] = [partition.topic for partition in request.partitions] if request.api in _BY_TOPIC else []
    for topic in topics or [None]:
        yield Selector(
            api=request.api,
            topic=topic,
            group=request.group,
            transactional_id=request.transactional_id,
            client=request.client,
        )


def _shortest(selector: Selector, run: Sequence[SeenRequest]) -> Selector:
    """Leaves out the ids that are not needed to tell requests apart."""
    count = len(_matching(selector, run))
    for name in ("client", "transactional_id"):
        if len(_matching(shorter := _without(selector, name), run)) == count:
            selector = shorter
    return selector


def _without(selector: Selector, name: str) -> Selector:
    return replace(selector, **{name: None})  # type: ignore[arg-type]


def _matching(selector: Selector, run: Sequence[SeenRequest]) -> tuple[SeenRequest, ...]:
    return tuple(request for request in run if selector.matches(request))
