"""Which brokers still need the controller of a combined node whose own broker has stopped."""

from dataclasses import replace

import pytest
from klamm.cluster.broker import BrokerRegistration
from klamm.cluster.image import MetadataImage
from klamm.deploy.node.departure import Need, needed_by
from klamm.proto.identifiers import BrokerEpoch, BrokerId, NodeId

SERVES, HANDS_OVER, GONE = (False, False), (False, True), (True, True)


def image(*states: tuple[bool, bool]) -> MetadataImage:
    """Brokers 1, 2, ..., each as (fenced, in controlled shutdown)."""
    brokers = {
        BrokerId(number): BrokerRegistration(
            broker_id=BrokerId(number),
            incarnation_id=b"",
            broker_epoch=BrokerEpoch(number),
            endpoints={},
            rack=None,
            fenced=fenced,
            in_controlled_shutdown=in_controlled_shutdown,
            log_dir_id=b"",
        )
        for number, (fenced, in_controlled_shutdown) in enumerate(states, start=1)
    }
    return replace(MetadataImage.empty(), brokers=brokers)


@pytest.mark.parametrize(
    ("voters", "states", "need"),
    [
        (3, (GONE, SERVES, SERVES), Need.NOBODY),  # the other two controllers are a majority
        (3, (GONE, HANDS_OVER, HANDS_OVER), Need.STOPPING_BROKERS),  # all are being stopped
        (3, (GONE, GONE, HANDS_OVER), Need.STOPPING_BROKERS),
        (3, (GONE, GONE, SERVES), Need.SERVING_BROKERS),  # it may be about to stop, too
        (3, (GONE, GONE, GONE), Need.NOBODY),
        (3, (HANDS_OVER, SERVES, SERVES), Need.NOBODY),  # its fencing does not need this controller
        (3, (SERVES, SERVES, SERVES), Need.SERVING_BROKERS),  # its view is outdated: its own broker has stopped
        (5, (GONE, GONE, SERVES, SERVES, SERVES), Need.NOBODY),
        (5, (GONE, GONE, HANDS_OVER, SERVES, SERVES), Need.STOPPING_BROKERS),
        (3, (GONE,), Need.NOBODY),  # there are only controllers left, and no other broker
        (1, (GONE, SERVES), Need.SERVING_BROKERS),
        (1, (GONE,), Need.NOBODY),
        (1, (), Need.NOBODY),
    ],
)
def test_who_needs_controller_1(voters: int, states: tuple[tuple[bool, bool], ...], need: Need) -> None:
    assert needed_by(NodeId(1), [NodeId(voter) for voter in range(1, voters + 1)], image(*states)) is need


def test_controllers_without_a_broker_stay() -> None:
    voters = [NodeId(1), NodeId(11), NodeId(12)]
    assert needed_by(NodeId(1), voters, image(GONE, SERVES, HANDS_OVER)) is Need.NOBODY
