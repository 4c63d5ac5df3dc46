"""The wall clocks of all nodes, as one controller knows them, and which of them are wrong (rule 42). Pure.

Brokers' heartbeats and Raft's messages carry stamps, so the active controller knows every clock. Each node has one
vote, this one too: a broker and a controller with the same id share theirs, and workers have none. The majority is that
of all controllers that vote and all brokers that are alive, also of those that were not measured yet. Otherwise a new
active controller would at first be a majority by itself.
"""

import logging
from collections.abc import Callable, Collection
from typing import Final, Literal, NamedTuple, override

from ..base.clock import Clock
from ..cluster.image import MetadataImage
from ..node.clocks.clock_comparison import ClockExchange, Majority, describe_offset, find_majority
from ..node.problems import Finding
from ..proto.clock_pb2 import ClockStamp, ClockVerdict
from ..proto.identifiers import NONE_ID
from ..proto.problems_pb2 import ProblemKind

logger = logging.getLogger(__name__)

READING_MS_MAX: Final = 60_000
"""A node that was not heard from for this long is forgotten."""
_NAMED_MAX: Final = 5
_ADVICE: Final = "Correct the time, and run NTP to keep it correct."

type Role = Literal["broker", "controller"]


class Node(NamedTuple):
    """A process with a clock."""

    role: Role
    node_id: int

    @override
    def __str__(self) -> str:
        return f"{self.role} {self.node_id}"


class _Peer:
    __slots__ = ("base_ms", "exchange", "heard_ms", "measured_ms")

    def __init__(self, clock: Clock) -> None:
        self.exchange = ClockExchange(clock)
        self.base_ms: int | None = None  # see node/clocks/clock_comparison.py
        self.heard_ms = self.measured_ms = clock.monotonic_ms()


class NodeClocks:
    """One per controller. Only the active one calls `compare`."""

    def __init__(
        self,
        controller_id: int,
        clock: Clock,
        *,
        skew_max_ms: int,
        image: Callable[[], MetadataImage],
        voters: Callable[[], Collection[int]],
    ) -> None:
        self._own = Node("controller", controller_id)
        self._clock = clock
        self._skew_max_ms = skew_max_ms
        self._image = image
        self._voters = voters
        self._peers: dict[Node, _Peer] = {}
        self._wrong: dict[int, str] = {}  # the messages by broker id; NONE_ID for everything else
        self.on_verdict: Callable[[], None] = lambda: None
        """Called whenever `check` may have a new answer."""

    def received(self, role: Role, node_id: int, stamp: ClockStamp) -> None:
        """Takes the stamp of a message that has just arrived."""
        node = Node(role, node_id)
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = _Peer(self._clock)
        peer.heard_ms = self._clock.monotonic_ms()
        if (made_ms := peer.exchange.receive(stamp, self._skew_max_ms)) is not None:
            peer.base_ms = stamp.wall_ms - made_ms
            peer.measured_ms = peer.heard_ms

    def stamp(self, role: Role, node_id: int) -> ClockStamp:
        """Returns the stamp for a message to this node."""
        peer = self._peers.get(Node(role, node_id))
        return (ClockExchange(self._clock) if peer is None else peer.exchange).stamp(self._clock.wall_ms())

    def compare(self) -> ClockVerdict:
        """Returns the current verdict for the brokers, and notes the clocks that are wrong."""
        now_ms = self._clock.monotonic_ms()
        bases = self._bases(now_ms)
        majority = self._majority(bases)
        self._note(self._messages(bases, majority))
        wall_ms = None if majority.base_ms is None else majority.base_ms + now_ms
        return ClockVerdict(majority_wall_ms=wall_ms, is_split=majority.is_split, skew_max_ms=self._skew_max_ms)

    def check(self) -> list[Finding]:
        """Finds the clocks that were wrong at the last comparison."""
        return [Finding(ProblemKind.CLOCK_OFF, text, broker_id=broker_id) for broker_id, text in self._wrong.items()]

    def resigned(self) -> None:
        """Ends the reports: the next active controller makes its own."""
        self._note({})

    def _bases(self, now_ms: int) -> dict[Node, int]:
        """Returns the clocks that are known: the brokers' first, and this controller's last."""
        since_ms = now_ms - READING_MS_MAX
        workers = self._image().workers
        self._peers = {node: peer for node, peer in self._peers.items() if peer.heard_ms >= since_ms}
        bases = {
            node: peer.base_ms
            for node, peer in sorted(self._peers.items())
            if peer.base_ms is not None
            and peer.measured_ms >= since_ms
            and not (node.role == "broker" and node.node_id in workers)
        }
        return bases | {self._own: self._clock.wall_ms() - now_ms}

    def _majority(self, bases: dict[Node, int]) -> Majority:
        image = self._image()
        votes = {node.node_id: base_ms for node, base_ms in bases.items()}
        # With the same id and another time, a broker is not on its controller's machine.
        more = [base_ms for node, base_ms in bases.items() if abs(base_ms - votes[node.node_id]) > self._skew_max_ms]
        brokers = {broker_id for broker_id, broker in image.brokers.items() if not broker.fenced} - image.workers.keys()
        nodes = {*self._voters(), *brokers, *votes}
        return find_majority([*votes.values(), *more], len(nodes) + len(more), self._skew_max_ms)

    def _messages(self, bases: dict[Node, int], majority: Majority) -> dict[int, str]:
        if majority.is_split:
            named = self._named(self._offsets(bases, bases[self._own]), f"that of {self._own}")
            return {
                NONE_ID: f"The clocks disagree, and no majority shows which is right. {named} No broker deletes "
                f"anything by time, and leaders may refuse records for their timestamps. {_ADVICE}"
            }
        if majority.base_ms is None:
            return {}
        offsets = self._offsets(bases, majority.base_ms)
        messages = {node.node_id: _about_broker(offset) for node, offset in offsets.items() if node.role == "broker"}
        controllers = {node: offset for node, offset in offsets.items() if node.node_id not in messages}
        if controllers:
            messages[NONE_ID] = f"{self._named(controllers, 'those of most nodes')} {_ADVICE}"
        return messages

    def _offsets(self, bases: dict[Node, int], right_ms: int) -> dict[Node, int]:
        """Returns the clocks that are too far from the base `right_ms`."""
        return {node: base - right_ms for node, base in bases.items() if abs(base - right_ms) > self._skew_max_ms}

    @staticmethod
    def _named(offsets: dict[Node, int], others: str) -> str:
        shown = list(offsets.items())[:_NAMED_MAX]
        return " ".join(f"The clock of {node} is {describe_offset(offset)} {others}." for node, offset in shown)

    def _note(self, messages: dict[int, str]) -> None:
        for broker_id in self._wrong.keys() - messages.keys():
            logger.info("clock_no_longer_off broker=%d", broker_id)
        for broker_id, message in messages.items():
            if broker_id not in self._wrong:
                logger.warning("clock_off broker=%d message=%r", broker_id, message)
        self._wrong = messages
        self.on_verdict()


def _about_broker(offset_ms: int) -> str:
    stamps = (
        "It stamps and checks records by the time of those nodes."
        if offset_ms < 0
        else "As a leader it may refuse records as too old (message.timestamp.before.max.ms)."
    )
    growing = "its logs, also as a follower, can" if offset_ms < 0 else "the partitions that it leads"
    return (
        f"The broker's clock is {describe_offset(offset_ms)} those of most nodes. {stamps} It deletes nothing by time, "
        f"so {growing} grow. {_ADVICE}"
    )
