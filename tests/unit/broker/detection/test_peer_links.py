"""What a broker's replication and heartbeats learn from its table of links, and which probes they ask for."""

import math

import pytest
from harness.link_tables import CONTROLLER, ScriptedTable
from harness.metadata_cluster import cluster_of
from klamm.broker.detection.peer_links import PeerLinks, Reach
from klamm.node.links.link import MISSES_BEFORE_BREAK, PATIENCE_MS, Size
from klamm.node.links.link_table import SLOW_INTERVAL_MS
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.identifiers import BrokerId
from klamm.proto.links_pb2 import LinkReport

pytestmark = pytest.mark.rules("38")


class Broker(ScriptedTable):
    """Broker 1 of four, which shares a partition with brokers 2 and 3. It probes only on demand."""

    def __init__(self) -> None:
        super().__init__((2, 3, 4), is_regular=False)
        self.cluster = cluster_of()
        for broker_id in (1, 2, 3, 4):
            self.cluster.register(broker_id, port=9_000 + broker_id)
            self.cluster.unfence(broker_id)
        self.cluster.create_topic("a", assignments=[[2, 1, 3], [1, 3, 4]])
        self.changes: list[Reach] = []
        self.peers = PeerLinks(self.table, lambda: self.now_ms, lambda: self.cluster.image, self.changes.append)

    def lose(self, broker_id: int, times: int = MISSES_BEFORE_BREAK) -> None:
        for _ in range(times):
            self.miss(broker_id)
            self.peers.link_changed(self.link(broker_id))

    def reach(self, broker_id: int, size: Size) -> None:
        self.answer(broker_id, size)
        self.peers.link_changed(self.link(broker_id))

    def heartbeat(self) -> tuple[list[int], list[int]]:
        heartbeat = BrokerHeartbeat()
        self.peers.fill(heartbeat)
        assert heartbeat.link_report.node.node_id == 1
        return list(heartbeat.unreachable_brokers), list(heartbeat.reachable_brokers)


def test_heartbeats_name_an_unreachable_broker_until_it_answers() -> None:
    broker = Broker()
    broker.lose(2, MISSES_BEFORE_BREAK - 1)
    assert broker.heartbeat() == ([], [])
    broker.lose(2, 1)
    assert broker.heartbeat() == ([2], [])
    assert list(broker.peers.broken_links()) == [2]
    broker.reach(3, Size.LARGE)
    assert broker.heartbeat() == ([2], [3])
    broker.reach(2, Size.SMALL)
    assert broker.heartbeat() == ([], [])
    assert len(broker.changes) == 3


def report_about_broker_1(misses: int) -> LinkReport:
    """Returns the report of broker 3, which has missed this many probes of broker 1."""
    prober = ScriptedTable()
    prober.miss(2, times=misses)
    report = prober.table.own_report(prober.now_ms).to_message(prober.now_ms)
    report.node.node_id = 3
    report.failures[0].target.node_id = 1
    return report


def test_replication_counts_a_link_as_broken_while_only_the_other_end_says_so() -> None:
    broker = Broker()
    broker.table.take_report(report_about_broker_1(MISSES_BEFORE_BREAK - 1), broker.now_ms)
    assert broker.peers.broken_links() == {}
    broker.table.take_report(report_about_broker_1(MISSES_BEFORE_BREAK), broker.now_ms)
    assert broker.peers.broken_links() == {3: broker.now_ms - MISSES_BEFORE_BREAK * PATIENCE_MS}
    assert broker.heartbeat() == ([], [])
    broker.hear_of(3)
    assert broker.peers.broken_links() == {}


def test_an_old_report_or_one_about_another_node_breaks_no_link() -> None:
    broker = Broker()
    report = report_about_broker_1(MISSES_BEFORE_BREAK)
    broker.table.take_report(report, broker.now_ms)
    broker.wait(SLOW_INTERVAL_MS + 1)
    assert broker.peers.broken_links() == {}
    report.failures[0].target.is_controller = True
    broker.table.take_report(report, broker.now_ms)
    assert broker.peers.broken_links() == {}


def test_a_successor_must_pass_a_large_probe_after_the_break() -> None:
    broker = Broker()
    broker.reach(3, Size.LARGE)
    broker.lose(2)
    broker.reach(3, Size.SMALL)
    assert broker.heartbeat() == ([2], [])
    broker.reach(3, Size.LARGE)
    broker.lose(3, 1)
    assert broker.heartbeat() == ([2], [])


def test_a_silence_asks_the_controllers_and_a_break_checks_the_possible_successors() -> None:
    broker = Broker()
    broker.lose(2, 1)
    assert broker.table.wait_ms(broker.table.links[CONTROLLER], broker.now_ms) == 0
    assert broker.table.own_report(broker.now_ms).suspected_brokers == ()
    broker.lose(2)
    assert broker.table.own_report(broker.now_ms).suspected_brokers == (3,)


def test_a_fenced_broker_is_left_to_the_controllers() -> None:
    broker = Broker()
    broker.lose(2)
    broker.cluster.fence(2)
    broker.cluster.fence(4)
    assert (broker.heartbeat(), broker.peers.broken_links()) == (([], []), {})
    broker.peers.suspect(BrokerId(4))
    assert broker.table.wait_ms(broker.link(4), broker.now_ms) == math.inf


def test_a_leader_whose_records_arrive_is_not_unreachable() -> None:
    broker = Broker()
    for _ in range(10):
        broker.lose(2, MISSES_BEFORE_BREAK - 1)
        broker.peers.records_arrived(BrokerId(2))
    assert not broker.changes


@pytest.mark.parametrize(("took_ms", "is_replaced"), [(2, True), (3_000, False)])
def test_streams_are_replaced_only_if_the_new_connection_is_fast(took_ms: int, is_replaced: bool) -> None:
    """On a full link, the old connection has more likely lost a packet, and a new stream would take long to open."""
    broker = Broker()
    replaced: list[int] = []
    broker.peers.watch_new_connections(lambda broker_id, _: replaced.append(broker_id))
    broker.answer(2, took_ms=took_ms)
    broker.peers.connection_replaced(broker.link(2), silent_since_ms=0)
    assert replaced == ([2] if is_replaced else [])


def test_a_report_names_a_break_only_until_records_arrive() -> None:
    broker = Broker()
    broker.lose(2)
    assert [failure.is_cut for failure in broker.table.own_report(broker.now_ms).failures] == [True]
    broker.peers.records_arrived(BrokerId(2))
    assert [failure.is_cut for failure in broker.table.own_report(broker.now_ms).failures] == [False]
