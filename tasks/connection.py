"""What the task frameworks share: one producer for each process, and queues that are set up on first use."""

from __future__ import annotations

import re
import threading
import weakref
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, Final

from ..client import Admin, KafkaConfigurationError, KafkaError, Producer, ShareConsumer
from ..proto.delays import SUFFIXES

_TOPIC: Final = re.compile(r"(?!__|dlq\.)[a-zA-Z0-9._-]{1,241}")  # with ".delayed", it must still be a topic's name
_connections: Final[weakref.WeakSet[Connection]] = weakref.WeakSet()


class Connection:
    """The queues of one application. Nothing connects before the first use, so a server may fork until then.

    :param prefix: is put before the name of each queue, to give the name of its topic and its share group
    :param queue_options: keywords for `Admin.ensure_queue`
    :param arguments: `CommonArguments`. The clients take those that are missing from the KLAMM_* variables
    """

    def __init__(self, *, prefix: str = "", queue_options: Mapping[str, Any] | None = None, **arguments: Any) -> None:
        self._prefix = prefix
        self._queue_options = queue_options or {}
        self._arguments = arguments
        self._ensured: set[str] = set()
        self._producer: Producer | None = None
        self._lock = threading.Lock()
        _connections.add(self)

    def topic(self, queue: str) -> str:
        """Returns the name of a queue's topic and share group.

        :raises KafkaConfigurationError: it is not valid
        """
        name = self._prefix + queue
        if not _TOPIC.fullmatch(name) or name.endswith(SUFFIXES):
            raise KafkaConfigurationError(
                f"rename the queue {name!r}: use up to 241 ASCII letters, digits, '.', '_' and '-', do not begin with "
                f"'__' or 'dlq.', and do not end with {' or '.join(map(repr, SUFFIXES))}"
            )
        return name

    def admin(self) -> Admin:
        """Returns a new admin client, which the caller must close."""
        return Admin(**self._arguments)

    def ensure(self, queue: str) -> str:
        """Sets up a queue unless this connection has done so before, and returns the name of its topic."""
        name = self.topic(queue)
        if name not in self._ensured:
            with self.admin() as admin:
                admin.ensure_queue(name, topics=[name], **self._queue_options)
            self._ensured.add(name)
        return name

    def send(self, queue: str, value: bytes, *, delay: float | None = None, at: datetime | None = None) -> None:
        """Sends a job, and waits until the brokers have stored it. See `Producer.send`."""
        name = self.ensure(queue)
        with self._lock:
            if self._producer is None:
                # A web request waits for this, so the producer's two minutes would be too long.
                timeout_ms = self._arguments.get("request_timeout_ms", 30_000)
                self._producer = Producer(
                    **self._arguments,
                    max_block_ms=timeout_ms,
                    delivery_timeout_ms=timeout_ms,
                    allow_auto_create_topics=False,
                )
            producer = self._producer
        try:
            producer.send(name, value, delay=delay, at=at).get()
        except KafkaError:
            self._ensured.discard(name)  # somebody may have deleted the queue
            raise

    def consumer(self, queue: str, **arguments: Any) -> ShareConsumer:
        """Returns a new member of a queue's group, which the caller must close. It takes `ShareConsumerArguments`."""
        name = self.ensure(queue)
        return ShareConsumer(name, group_id=name, **self._arguments, **arguments)

    def is_idle(self, admin: Admin, queues: Iterable[str], *, with_delayed: bool = False) -> bool:
        """Returns True if no job is due or running.

        With `with_delayed`, no job may wait for its time or a retry either.
        """
        names = [self.topic(queue) for queue in queues]
        before = [admin.list_share_group_offsets(name) for name in names]
        for group in before:
            for partition in group.values():
                if partition.lag is None:
                    return False
                unfinished = partition.lag if with_delayed else partition.waiting + partition.in_work
                if unfinished:
                    return False
        if with_delayed and admin.count_scheduled(names) != 0:
            return False
        return before == [admin.list_share_group_offsets(name) for name in names]  # a job may have come since

    def close(self) -> None:
        """Closes the producer. The next use reads the environment, connects and sets up its queue again."""
        with self._lock:
            producer, self._producer = self._producer, None
            self._ensured.clear()
        if producer is not None:
            producer.close(timeout=0)  # each record is stored already, or its sender gets the error


def close_all() -> None:
    """Closes all connections of this process, for example before a fork. The test kit calls it around each test."""
    for connection in list(_connections):
        connection.close()
