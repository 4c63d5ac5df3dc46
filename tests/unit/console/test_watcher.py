"""What the watcher makes of answers that come at different moments."""

from collections.abc import Mapping
from typing import Any, cast

from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.console.watch.view import BrokerView, ClusterView, PartitionView
from klamm.console.watch.watcher import LocalNodes, Replicas, Watcher, _Seen, _with_offsets


def test_a_broker_that_has_just_been_elected_is_not_taken_for_an_old_leader() -> None:
    partition = PartitionView("t", 0, leader=1, leader_epoch=0, replicas=(1, 2, 3), isr=(1, 2))
    claims = Replicas(led={("t", 0)})
    assert _with_offsets(partition, {}, {2: claims, 3: claims}).stale_leaders == (3,)


def test_a_pause_is_reported_while_the_poll_still_waits_for_that_node() -> None:
    class Paused(LocalNodes):
        def processes(self) -> Mapping[str, str]:
            return {"broker-1": "paused"}

    async def main(_: VirtualLoop) -> None:
        watcher = Watcher(cast(Any, None), Paused())
        view = ClusterView(0, 1, 1, (BrokerView(1, "host:1", fenced=False, process="running"),), ())
        watcher._take(_Seen(view, view))
        for _turn in range(3):
            watcher.note_visit()
        assert [[event.title for event in moment.events] for moment in watcher.moments] == [["Broker 1 was paused"]]

    run_virtual(main)
