"""The checked arguments of `run`."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from ...proto.errors import IllegalStateError
from ..arguments import invalid
from ..consume.consumer_core import ConsumerCore
from ..produce.producer_core import ProducerCore
from ..producer import AsyncProducer, Producer

_MINIMUMS: Final = {
    "attempts": 1,
    "retry_backoff_ms": 0,
    "max_consecutive_failures": 1,
    "concurrency": 1,
    "max_records": 1,
}


@dataclass(frozen=True, slots=True)
class RunOptions:
    """The methods `run` and `run_batches` of both consumers describe the fields."""

    handler: Callable[[Any], object]
    producer: Producer | AsyncProducer | None
    dead_letter_topic: str | None
    attempts: int
    retry_backoff_ms: int
    max_consecutive_failures: int
    is_async: bool
    concurrency: int = 1
    drain_timeout_ms: int | None = None
    takes_lists: bool = False
    max_records: int = 1  # in one call of the handler

    def check(self, consumer: ConsumerCore) -> None:
        """Checks that a service can keep its promises with these arguments.

        :raises KafkaConfigurationError: names the argument that is not valid
        :raises IllegalStateError: the consumer or the producer is not ready for a service
        """
        if consumer.runs_service:
            raise IllegalStateError("another call of run is using this consumer; give each call its own")
        self._check_handler()
        self._check_producer()
        self._check_dead_letter_topic(consumer)
        for name, least in _MINIMUMS.items():
            number = getattr(self, name)
            if type(number) is not int or number < least:
                raise invalid(name, number, f"a whole number of at least {least}")
        timeout_ms = self.drain_timeout_ms
        if timeout_ms is not None and (type(timeout_ms) is not int or timeout_ms < 0):
            raise invalid("drain_timeout_ms", timeout_ms, "a whole number of at least 0, or None for no limit")

    def producer_core(self) -> ProducerCore | None:
        """Returns the core of the producer, if there is one."""
        return None if self.producer is None else self.producer._started()

    def _check_handler(self) -> None:
        handler = self.handler
        if not callable(handler) or inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
            raise invalid("handler", handler, "a function that takes a record and does not yield")
        if inspect.iscoroutinefunction(handler) and not self.is_async:
            raise invalid("handler", handler, "a plain function, unless you use an AsyncConsumer")

    def _check_producer(self) -> None:
        expected = AsyncProducer if self.is_async else Producer
        if self.producer is not None and not isinstance(self.producer, expected):
            raise invalid("producer", self.producer, f"a klamm.client.{expected.__name__}")
        core = self.producer_core()
        if core is None:
            return
        if core.runs_service:
            raise IllegalStateError("another call of run is using this producer; give each call its own")
        if core.config.acks == 0:
            raise invalid("acks", 0, '"all" or 1, so that run can tell whether a result was stored')
        if core.transactions is not None and not core.refuses:
            raise IllegalStateError("run begins its own transactions; commit or abort the open one first")

    def _check_dead_letter_topic(self, consumer: ConsumerCore) -> None:
        topic = self.dead_letter_topic
        if topic is None:
            return
        if not isinstance(topic, str) or not topic:
            raise invalid("dead_letter_topic", topic, "the name of a topic")
        if self.producer is None:
            raise invalid("producer", None, "a producer that can write to the dead_letter_topic")
        if consumer.subscription.includes(topic):
            raise invalid("dead_letter_topic", topic, "a topic that this consumer does not read")
