"""The kit for testing programs that speak Kafka. docs/testing.md describes it.

    def test_invoices(klamm: Kit):
        klamm.topic("orders").seed([{"id": 1}])
        klamm.group("billing").wait_caught_up()
        assert klamm.topic("invoices").records()[0].json == {"order": 1}

Without pytest, write `with Kit() as klamm:`.
"""

from .deploy.local import LocalCluster
from .deploy.machine.errors import WaitTimeoutError
from .deploy.machine.waiting import async_wait_until, wait_until
from .deploy.testing.group import AsyncGroup, Group
from .deploy.testing.kit import AsyncKit, Kit
from .deploy.testing.record import Record
from .deploy.testing.topic import AsyncTopic, Topic
from .proto.testing.fault_rule import FaultRule
from .proto.testing.seen_request import SeenRequest

__all__ = [
    "AsyncGroup",
    "AsyncKit",
    "AsyncTopic",
    "FaultRule",
    "Group",
    "Kit",
    "LocalCluster",
    "Record",
    "SeenRequest",
    "Topic",
    "WaitTimeoutError",
    "async_wait_until",
    "wait_until",
]
