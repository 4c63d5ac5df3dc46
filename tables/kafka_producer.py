"""The `RecordProducer` for any Kafka broker, on confluent-kafka."""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any, Final, override

import confluent_kafka as ck

from ..client.strategies.partitioner import DEFAULT_PARTITIONER
from ..client.structs import Headers
from ..proto.access_control import Operation
from ..proto.errors import KafkaError
from .interfaces import Delivery
from .kafka_source import klamm_error, klamm_errors, named_refusals, refusal_of

_DEFAULTS: Final = {
    "enable.idempotence": True,
    "linger.ms": 100,
    "compression.type": "lz4",
    "partitioner": DEFAULT_PARTITIONER,  # as in the SDK and in Java
    "delivery.timeout.ms": 120_000,
    "log_level": 0,
}
_WAIT_S: Final = 60


class _DeliveryReport:
    """A `Delivery`, which confluent-kafka calls with the result."""

    exception: KafkaError | None = None

    def __init__(self, kafka: Mapping[str, Any]) -> None:
        self._kafka = kafka

    def __call__(self, error: Any, message: Any) -> None:
        if error is not None:
            self.exception = refusal_of(error, self._kafka, Operation.WRITE, message.topic()) or klamm_error(error)


class KafkaProducer(AbstractContextManager["KafkaProducer"]):
    """A `RecordProducer` with the settings `kafka`."""

    def __init__(self, kafka: Mapping[str, Any], transactional_id: str | None, transaction_timeout_ms: int) -> None:
        settings = dict(_DEFAULTS)
        if transactional_id:
            settings["transactional.id"] = transactional_id
            settings["transaction.timeout.ms"] = transaction_timeout_ms
        settings.update(kafka)
        self._settings = settings
        self._topic: str | None = None  # of the latest record
        with klamm_errors():
            self._producer: Any = ck.Producer(settings)

    @override
    def __exit__(self, *_: object) -> None:
        self._producer.purge()

    def send(
        self, topic: str, value: bytes | None, key: bytes | None, headers: Headers | None, *, timestamp_ms: int | None
    ) -> Delivery:
        self._topic = topic
        delivery = _DeliveryReport(self._settings)
        try:
            self._producer.produce(
                topic, value, key, on_delivery=delivery, timestamp=timestamp_ms or 0, headers=headers
            )
        except ck.KafkaException as failure:  # `named_refusals` would cost as much as the call
            error = failure.args[0]
            raise refusal_of(error, self._settings, Operation.WRITE, topic) or klamm_error(error) from None
        return delivery

    def partitions_for(self, topic: str) -> set[int]:
        with named_refusals(self._settings, Operation.WRITE, topic):
            return set(self._producer.list_topics(topic, _WAIT_S).topics[topic].partitions)

    def flush(self) -> None:
        with named_refusals(self._settings, Operation.WRITE, self._topic):
            try:
                while self._producer.flush(1):  # in steps, so that Ctrl-C works
                    pass
            except SystemError as error:
                # confluent-kafka 2.16.2 goes on to call delivery reports while a fatal error is being raised.
                if isinstance(error.__cause__, ck.KafkaException):
                    raise error.__cause__ from None
                raise

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with named_refusals(self._settings, Operation.WRITE, None):
            self._producer.init_transactions(_WAIT_S)
            self._producer.begin_transaction()
            try:
                yield
                self._producer.commit_transaction(_WAIT_S)
            except BaseException:
                with suppress(ck.KafkaException):  # the brokers then abort it when it times out
                    self._producer.abort_transaction(_WAIT_S)
                raise
