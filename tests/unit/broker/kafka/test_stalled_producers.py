"""Which connections are closed to wake a producer, and which are left alone."""

from collections.abc import Callable
from dataclasses import dataclass

from harness.metadata_cluster import cluster_of
from klamm.broker.kafka.stalled_producers import StalledProducers
from klamm.cluster.topic_names import OFFSETS_TOPIC


@dataclass
class Timer:
    callback: Callable[[], None]
    is_cancelled: bool = False

    def cancel(self) -> None:
        self.is_cancelled = True


class Producer:
    """Stands for the current connection of a producer, and for the event loop."""

    def __init__(self) -> None:
        self.cluster = cluster_of(1, 2)
        self.cluster.create_topic(OFFSETS_TOPIC, assignments=[[2, 1]])
        self.stalled = StalledProducers(self._call_later)
        self.timers: list[Timer] = []
        self.connection_id = 1
        self.is_waiting = False
        self.stalled.opened(1, self)
        self.stalled.started(1)

    def _call_later(self, seconds: float, callback: Callable[[], None]) -> Timer:
        self.timers.append(Timer(callback))
        return self.timers[-1]

    def is_idle(self) -> bool:
        return not self.is_waiting

    def close(self, reason: str) -> None:
        self.stalled.closed(self.connection_id)
        self.connection_id += 1
        self.stalled.opened(self.connection_id, self)

    def add_offsets(self) -> None:
        self.stalled.added_offsets(self.connection_id, "copier", lambda: self.cluster.image)

    def is_closed_after_silence(self) -> bool:
        before, due, self.timers = self.connection_id, self.timers, []
        for timer in due:
            if not timer.is_cancelled:
                timer.callback()
        return self.connection_id != before


def after_a_change_of_coordinators() -> Producer:
    producer = Producer()
    producer.add_offsets()
    producer.cluster.fence(2)
    producer.add_offsets()
    return producer


def test_a_slow_producer_is_left_alone_while_nothing_changes() -> None:
    producer = Producer()
    for _ in range(2):
        producer.add_offsets()
        assert not producer.is_closed_after_silence()


def test_a_producer_is_woken_once_after_a_change_of_coordinators() -> None:
    producer = after_a_change_of_coordinators()
    assert producer.is_closed_after_silence()
    producer.add_offsets()
    assert not producer.is_closed_after_silence()


def test_a_producer_is_woken_if_the_broker_hears_of_the_change_only_during_the_silence() -> None:
    producer = Producer()
    producer.add_offsets()
    producer.cluster.fence(2)
    assert producer.is_closed_after_silence()


def test_a_producer_that_has_lost_its_connection_is_woken() -> None:
    producer = Producer()
    producer.add_offsets()
    producer.close("the network has failed")
    producer.add_offsets()
    assert producer.is_closed_after_silence()


def test_a_producer_that_ends_its_transaction_is_left_alone() -> None:
    producer = after_a_change_of_coordinators()
    producer.stalled.went_on(producer.connection_id)
    assert not producer.is_closed_after_silence()


def test_a_producer_is_not_woken_while_it_waits_for_a_response() -> None:
    producer = after_a_change_of_coordinators()
    producer.is_waiting = True
    assert not producer.is_closed_after_silence()
    producer.is_waiting = False
    assert producer.is_closed_after_silence()


def test_no_timer_outlives_its_connection() -> None:
    producer = after_a_change_of_coordinators()
    producer.close("the client has left")
    assert [timer.is_cancelled for timer in producer.timers] == [True, True]
