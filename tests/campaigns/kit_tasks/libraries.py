"""The same few calls with each client library. The settings are the defaults, except for those in `CONSUMER`."""

import asyncio
import os
from collections.abc import Callable, Coroutine
from importlib import import_module
from typing import Any, Protocol

LIBRARIES = ("confluent-kafka", "confluent-kafka-848", "kafka-python", "aiokafka", "klamm")
CONSUMER = {
    "client_id": "billing",
    "group_id": "billing",
    "auto_offset_reset": "earliest",
    "enable_auto_commit": False,
    "heartbeat_interval_ms": 200,  # a member of a classic group learns of a rebalance by its next heartbeat
}
POLL_MS = 50


class Writer(Protocol):
    def send(self, topic: str, value: bytes) -> None:
        """Waits for the acknowledgement. Raises if the record is refused."""

    def close(self) -> None: ...


class Reader(Protocol):
    def poll(self) -> list[bytes]: ...

    def commit(self) -> None:
        """Raises if the commit fails."""

    def close(self) -> None: ...


def writer(library: str, *, idempotent: bool = True) -> Writer:
    arguments = {"bootstrap_servers": _servers(library), "client_id": "billing", "enable_idempotence": idempotent}
    return _KINDS[library][0](library, {**arguments, "acks": "all"})


def reader(library: str) -> Reader:
    return _KINDS[library][1](library, {"bootstrap_servers": _servers(library), **CONSUMER})


def _servers(library: str) -> str:
    return os.environ["KLAMM_BOOTSTRAP_SERVERS" if library == "klamm" else "KAFKA_BOOTSTRAP_SERVERS"]


def _module(library: str) -> Any:
    return import_module({"klamm": "klamm.client", "kafka-python": "kafka"}.get(library, library))


def _dotted(arguments: dict[str, Any]) -> dict[str, Any]:
    return {"log_level": 0, **{name.replace("_", "."): value for name, value in arguments.items()}}


class _PythonWriter:
    def __init__(self, library: str, arguments: dict[str, Any]) -> None:
        self._producer = _module(library).KafkaProducer(**arguments)
        self.close = self._producer.close

    def send(self, topic: str, value: bytes) -> None:
        self._producer.send(topic, value).get(timeout=60)


class _PythonReader:
    def __init__(self, library: str, arguments: dict[str, Any]) -> None:
        self._consumer = _module(library).KafkaConsumer("orders", **arguments)
        self._consumer.partitions_for_topic("orders")  # spares kafka-python a second rebalance
        self.commit, self.close = self._consumer.commit, self._consumer.close

    def poll(self) -> list[bytes]:
        return [record.value for records in self._consumer.poll(POLL_MS).values() for record in records]


class _ConfluentWriter:
    def __init__(self, library: str, arguments: dict[str, Any]) -> None:
        self._producer = _module("confluent_kafka").Producer(_dotted(arguments))

    def send(self, topic: str, value: bytes) -> None:
        errors: list[Any] = []
        self._producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        self._producer.flush(60)
        if errors != [None]:
            raise RuntimeError(errors)

    def close(self) -> None:
        del self._producer


class _ConfluentReader:
    def __init__(self, library: str, arguments: dict[str, Any]) -> None:
        settings = _dotted(arguments)
        if library.endswith("848"):
            settings["group.protocol"] = "consumer"
            del settings["heartbeat.interval.ms"]
        self._consumer = _module("confluent_kafka").Consumer(settings)
        self._consumer.subscribe(["orders"])
        self.close = self._consumer.close

    def poll(self) -> list[bytes]:
        return [message.value() for message in self._consumer.consume(100, POLL_MS / 1000) if not message.error()]

    def commit(self) -> None:
        if errors := [each.error for each in self._consumer.commit(asynchronous=False) if each.error]:
            raise RuntimeError(errors)


class _AsyncClient:
    """Runs an event loop during each call."""

    def __init__(self, create: Callable[[], Any]) -> None:
        async def start() -> Any:
            client = create()
            await client.start()
            return client

        self._loop = asyncio.new_event_loop()
        self._client = self._run(start())

    def _run(self, call: Coroutine[Any, Any, Any]) -> Any:
        return self._loop.run_until_complete(call)

    def close(self) -> None:
        self._run(self._client.stop())
        self._loop.close()


class _AsyncWriter(_AsyncClient):
    def __init__(self, library: str, arguments: dict[str, Any]) -> None:
        super().__init__(lambda: _module(library).AIOKafkaProducer(**arguments))

    def send(self, topic: str, value: bytes) -> None:
        self._run(self._client.send_and_wait(topic, value))


class _AsyncReader(_AsyncClient):
    def __init__(self, library: str, arguments: dict[str, Any]) -> None:
        super().__init__(lambda: _module(library).AIOKafkaConsumer("orders", **arguments))

    def poll(self) -> list[bytes]:
        found = self._run(self._client.getmany(timeout_ms=POLL_MS))
        return [record.value for records in found.values() for record in records]

    def commit(self) -> None:
        self._run(self._client.commit())


_KINDS: dict[str, tuple[Callable[..., Any], Callable[..., Any]]] = {
    "confluent-kafka": (_ConfluentWriter, _ConfluentReader),
    "confluent-kafka-848": (_ConfluentWriter, _ConfluentReader),
    "kafka-python": (_PythonWriter, _PythonReader),
    "aiokafka": (_AsyncWriter, _AsyncReader),
    "klamm": (_PythonWriter, _PythonReader),
}
