"""Decides from the table of links whether a broker without a controller is isolated, or the controllers are down. Pure.

In both cases, the broker hears no active controller. But if it is isolated, other brokers lead its partitions by now,
and no client should be sent here. If the controllers are down, no leader can be replaced, so each broker must go on.
The other brokers know which case it is:

    LEFT_OUT  one of them reports that it hears an active controller
    ALONE     fewer than half of them answer: this broker is isolated from everybody, or their machines are down
    IN_TOUCH  otherwise: the controllers are down, or are electing one of them

CockroachDB's readiness check has the second rule too. A machine that refuses the connection has answered: its broker is
dead, and leads nothing. An isolated broker gets no reports, so this rule reads the misses of links, and not whether
they are broken.
"""

from collections.abc import Sequence
from enum import Enum, auto
from typing import Final

from ...cluster.image import MetadataImage
from ...node.links.link import Link
from ...node.links.link_table import LinkTable
from ...proto.links import REPORT_AGE_MS_MAX, Node

ASKED_MAX: Final = 9
"""In a large cluster, this many brokers speak for all."""


class Contact(Enum):
    """The cases in the table above."""

    IN_TOUCH = auto()
    ALONE = auto()
    LEFT_OUT = auto()


def brokers_to_ask(image: MetadataImage, own_id: int) -> list[Node]:
    """Returns up to `ASKED_MAX` other active brokers, spread evenly over the ids, so that no rack speaks for all."""
    others = sorted(broker_id for broker_id in image.brokers if broker_id != own_id and image.is_active(broker_id))
    count = min(len(others), ASKED_MAX)
    return [Node(is_controller=False, node_id=others[place * len(others) // count]) for place in range(count)]


def contact_of(table: LinkTable, asked: Sequence[Node], now_ms: int, *, silent_ms: float, absent_ms: int) -> Contact:
    """Returns what the table says about these brokers.

    :param silent_ms: for how long this broker has heard no active controller
    :param absent_ms: a broker is absent once it has not answered for this long
    """
    # When the controllers fail, the others notice it a moment sooner or later. So only recent reports count.
    # The table keeps the last report of a dead broker for as long as nobody probes this one.
    recent_ms = now_ms - min(silent_ms / 2, REPORT_AGE_MS_MAX)
    reports = (table.report_of(node) for node in asked)
    if any(report is not None and report.hears_controller and report.made_ms >= recent_ms for report in reports):
        return Contact.LEFT_OUT
    absent_count = sum(_is_absent(table.links.get(node), now_ms - absent_ms) for node in asked)
    return Contact.ALONE if 2 * absent_count > len(asked) else Contact.IN_TOUCH


def _is_absent(link: Link | None, since_ms: int) -> bool:
    """Returns True if the other machine has not replied in any way since this time."""
    if link is None or link.failure is None or link.is_refused:
        return False
    return max(link.failure.since_ms, link.heard_ms) <= since_ms
