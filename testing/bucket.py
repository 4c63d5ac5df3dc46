"""`klamm.bucket`: the faults of a test cluster's bucket. The brokers apply them (`broker/faults/bucket.py`)."""

from __future__ import annotations  # noqa: TID251 - `inspect.signature` would miss the types that are imported late

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..deploy.machine.errors import ClusterStateError
from ..faults.fault_rule import BUCKET, Action, FaultRule, Selector
from .waiting import NotYet, wait_for

if TYPE_CHECKING:
    from ..deploy.local import LocalCluster


class Bucket[Added]:
    """The bucket of a test cluster. Each fault ends with `remove()`, its `with` block or the test.

    Example:

        import pytest

        @pytest.mark.klamm(bucket=True)
        def test_writes_go_on_while_the_bucket_is_down(klamm):
            events = klamm.topic("events")
            events.move_to_bucket()
            with klamm.bucket.down().optional():
                events.seed(["click"])
            assert len(events.records()) == 1
    """

    def __init__(self, cluster: LocalCluster, add: Callable[[FaultRule], Added]) -> None:
        self.url = bucket_url(cluster)
        """Where it is, such as "file:///tmp/klamm-1234/bucket"."""
        self._add = add

    def down(self) -> Added:
        """Lets every call to the bucket fail. Writes go on; records that are only there cannot be read."""
        return self._add(FaultRule(Selector(api=BUCKET, times=None), Action(kind="lose_request")))

    def slow(self, seconds: float) -> Added:
        """Delays every call to the bucket.

        :param seconds: how long each call waits
        :raises ValueError: `seconds` is negative
        """
        __tracebackhide__ = True
        return self._add(FaultRule(Selector(api=BUCKET, times=None), Action(kind="delay", seconds=seconds)))

    def damage(self, topic: str) -> Added:
        """Flips a bit in whatever is read from the topic's objects, so that consumers get CORRUPT_MESSAGE.

        The test fails if nothing is read from them: call `move_to_bucket` first.

        :param topic: the topic's name
        """
        __tracebackhide__ = True
        return self._add(FaultRule(Selector(api=BUCKET, topic=topic, times=None), Action(kind="error")))

    def lose_response(self) -> Added:
        """Lets the bucket store the next object of a partition, but gives its broker an error.

        The test fails if none is put.
        """
        return self._add(FaultRule(Selector(api=BUCKET), Action(kind="lose_response")))


def bucket_url(cluster: LocalCluster) -> str:
    """Returns the URL of the cluster's bucket.

    :raises ClusterStateError: the cluster has no bucket
    """
    __tracebackhide__ = True
    if cluster.bucket_url is None:
        raise ClusterStateError(
            "this cluster has no bucket; use @pytest.mark.klamm(bucket=True), klamm_bucket = true in pytest's "
            "configuration, Kit(bucket=True), or `klamm up --testing --bucket`"
        )
    return cluster.bucket_url


def settle(cluster: LocalCluster, command: str, arguments: dict[str, Any], what: str, timeout_s: float) -> None:
    """Repeats a command of `BucketCommands` until no broker has anything left to do."""

    def look() -> NotYet | None:
        results = cluster.control.call(command, arguments)
        if not results:
            return NotYet("no broker is running")
        waiting = [f"broker {broker}: {reason}" for broker, reasons in results.items() for reason in reasons]
        return NotYet("; ".join(waiting[:5])) if waiting else None

    __tracebackhide__ = True
    wait_for(look, what, timeout_s)
