"""Faults and requests reach another process as they were."""

from klamm.deploy.control.fault_table import FaultStatus
from klamm.deploy.control.remote_messages import decode, encode
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenPartition, SeenRequest


def test_values_come_back_equal() -> None:
    parts = (SeenPartition(topic="orders", partition=0, offset=0),)
    request = SeenRequest(
        began=1.5, answered=None, broker=1, connection=2, api="Produce", version=9, client="a\nb", partitions=parts
    )
    rule = FaultRule(Selector(api="Produce", times=None), Action(kind="hold", after_work=True))
    status = FaultStatus(id=1, rule=rule, matched=2, hits=1, held=(request,), is_removed=False)
    line = encode([status], None)
    assert line.count(b"\n") == 1 and decode(line) == [[status], None]
