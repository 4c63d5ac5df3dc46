"""Many remembered producers show as a metric and as a notice, and none of them is forgotten."""

from types import SimpleNamespace
from typing import Any

from harness.fake_clock import FakeClock
from klamm.broker.monitoring.producer_watch import PRODUCER_BYTES, ProducerWatch
from klamm.node.problems import Problems
from klamm.proto.identifiers import TopicPartition
from klamm.proto.problems import is_fault


class Broker:
    """A quarter of its memory is enough for 20 producers."""

    def __init__(self) -> None:
        self.manager: Any = SimpleNamespace(logs={})
        self.problems = Problems(FakeClock())
        self.watch = ProducerWatch(lambda: [self.manager], lambda: 4 * 20 * PRODUCER_BYTES)

    def add_log(self, topic: str, partition: int, producer_count: int) -> None:
        name = TopicPartition(topic, partition)
        self.manager.logs[name] = SimpleNamespace(topic_partition=name, producer_count=producer_count)

    def reported_topics(self) -> list[str]:
        self.problems.update(self, self.watch.check())
        return sorted(problem.topic for problem in self.problems.current())

    def metric(self) -> float:
        (family,) = self.watch.families()
        (sample,) = family.samples
        return sample.value


def test_the_largest_topics_are_named_while_producers_take_over_a_quarter_of_the_memory() -> None:
    broker = Broker()
    for topic, partition, count in (("a", 0, 3), ("a", 1, 3), ("b", 0, 4), ("c", 0, 5), ("d", 0, 5)):
        broker.add_log(topic, partition, count)
    assert (broker.reported_topics(), broker.metric()) == ([], 20)

    broker.add_log("e", 0, 1)
    assert (broker.reported_topics(), broker.metric()) == (["a", "c", "d"], 21)
    assert not any(is_fault(problem.kind) for problem in broker.problems.current())

    del broker.manager.logs["a", 0]
    assert (broker.reported_topics(), broker.metric()) == ([], 18)


def test_a_topic_without_producers_is_not_named() -> None:
    broker = Broker()
    broker.add_log("a", 0, 21)
    broker.add_log("b", 0, 0)
    assert broker.reported_topics() == ["a"]
