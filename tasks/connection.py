"""What the task frameworks share: one producer for each process, and queues that are set up on first use."""

import inspect
import re
import threading
import weakref
from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import cached_property
from typing import Any, Final

from ..client import Admin, AsyncAdmin, AsyncProducer, KafkaConfigurationError, ShareConsumer
from ..client.arguments import CommonArguments, ProducerArguments, ShareConsumerArguments, invalid
from ..client.config import parse_bootstrap_servers
from ..client.produce.config import ProducerConfig, producer_config
from ..client.produce.inbox import to_inbox
from ..client.produce.producer_core import check_size
from ..client.structs import Headers
from ..proto.delays import SUFFIXES
from . import running_tests
from .job_sender import JobSender

SEND_TIMEOUT_MS: Final = 4_500
"""Several times as long as an ordinary failover, and short enough for a web request to have its error within 5 s."""

_ARGUMENTS: Final = frozenset(
    name
    for name in (*ProducerArguments.__annotations__, *ShareConsumerArguments.__annotations__)
    # The queue names the group, and the frameworks encode their jobs themselves.
    if name not in ("group_id", "transactional_id", "registry") and not name.startswith(("key_", "value_"))
)
_QUEUE_OPTIONS: Final = frozenset(inspect.signature(AsyncAdmin.ensure_queue).parameters) - {"self", "name", "topics"}
_TOPIC: Final = re.compile(r"(?!__|dlq\.)[a-zA-Z0-9._-]{1,241}")  # with ".delayed", it must still be a topic's name
_connections: Final[weakref.WeakSet[Connection]] = weakref.WeakSet()


class Connection:
    """The queues of one application. Nothing connects before the first use, so a server may fork until then.

    Under pytest and Django's test runner, each method that needs the cluster raises `ClusterNotChosenError` unless the
    test has chosen that cluster. So does `check`.

    :param prefix: is put before the name of each queue, to give the name of its topic and its share group
    :param queue_options: keywords for `Admin.ensure_queue`
    :param send_timeout_ms: the longest time that `send` takes, including the setup of its queue
    :param arguments: `ProducerArguments` and `ShareConsumerArguments`, except those for groups, transactions and
        serialization. The clients take missing `CommonArguments` from the KLAMM_* variables
    :raises KafkaConfigurationError: an argument is unknown
    """

    def __init__(
        self,
        *,
        prefix: str = "",
        queue_options: Mapping[str, Any] | None = None,
        send_timeout_ms: int = SEND_TIMEOUT_MS,
        **arguments: Any,
    ) -> None:
        if unknown := sorted(arguments.keys() - _ARGUMENTS):
            valid = sorted({*_ARGUMENTS, "prefix", "queue_options", "send_timeout_ms"})
            raise KafkaConfigurationError(f"{unknown[0]}: there is no such option; use one of {', '.join(valid)}")
        if unknown := sorted(set(queue_options or ()) - _QUEUE_OPTIONS):
            valid = sorted(_QUEUE_OPTIONS)
            raise KafkaConfigurationError(f"queue_options has no {unknown[0]!r}; use one of {', '.join(valid)}")
        if type(send_timeout_ms) is not int or send_timeout_ms < 1:
            raise invalid("send_timeout_ms", send_timeout_ms, "a whole number of at least 1")
        self._prefix = prefix
        self._queue_options = queue_options or {}
        self._send_timeout_ms = send_timeout_ms
        self._admin_arguments = _declared_by(CommonArguments, arguments)
        self._consumer_arguments = _declared_by(ShareConsumerArguments, arguments)
        self._producer_arguments = {
            "max_block_ms": send_timeout_ms,
            "delivery_timeout_ms": send_timeout_ms,  # a job whose sender has got an error must not arrive much later
            "allow_auto_create_topics": False,
            **_declared_by(ProducerArguments, arguments),
        }
        self._sender: JobSender | None = None
        self._sender_servers = ""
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

    def admin(self, **arguments: Any) -> Admin:
        """Returns a new admin client, which the caller must close. It takes `CommonArguments`."""
        self._guard_tests()
        return Admin(**(self._admin_arguments | arguments))

    def ensure(self, queue: str) -> str:
        """Sets up a queue unless this connection has done so before, and returns the name of its topic."""
        name = self.topic(queue)
        self._open_sender().ensure(name)
        return name

    def check(self, queue: str, value: bytes, *, at: datetime | None = None, headers: Headers = ()) -> None:
        """Raises the errors of `send` that can be found without the brokers.

        :param headers: those that the producer will add, which count towards the job's size
        :raises KafkaConfigurationError: the queue's name is not valid
        :raises MessageSizeTooLargeError: the job is larger than `max_request_size`
        :raises KafkaError: `at` has no time zone, or is too far away
        """
        self._check(queue, value, None, at, headers)
        self._guard_tests()

    def send(self, queue: str, value: bytes, *, delay: float | None = None, at: datetime | None = None) -> None:
        """Sends a job, and waits until the brokers have stored it. See `check` and `Producer.send` for other errors.

        :raises KafkaTimeoutError: `send_timeout_ms` is over, and the job may or may not be stored
        :raises NodeNotReadyError: no broker has responded since an earlier timeout, so the job was not sent
        """
        name = self._check(queue, value, delay, at)  # an outage must not hide an error that no retry can fix
        self._open_sender().send(name, value, delay, at)

    def _check(self, queue: str, value: bytes, delay: float | None, at: datetime | None, headers: Headers = ()) -> str:
        """Returns the name of the job's topic."""
        name = self.topic(queue)
        if delay is not None or at is not None:
            _, delay_headers, _ = to_inbox(name, None, None, delay, at)
            headers = [*headers, *delay_headers]
        check_size(self._producer_config, None, value, headers)
        return name

    @cached_property
    def _producer_config(self) -> ProducerConfig:
        return producer_config(self._producer_arguments)

    def _servers(self) -> str:
        """Returns the servers that a new client would use."""
        return ",".join(map(str, parse_bootstrap_servers(self._admin_arguments.get("bootstrap_servers"))))

    def _guard_tests(self) -> None:
        if running_tests.is_running():
            servers = self._servers()
            running_tests.refuse_unless_chosen(servers)
            if self._sender is not None and self._sender_servers != servers:  # it is older than the test's choice
                self.close()

    def _open_sender(self) -> JobSender:
        self._guard_tests()
        with self._lock:
            if self._sender is None or self._sender.is_inherited:
                producer = self._producer_class()(**self._producer_arguments)
                self._sender_servers = self._servers()
                self._sender = JobSender(self._admin_arguments, producer, self._queue_options, self._send_timeout_ms)
            return self._sender

    def _producer_class(self) -> type[AsyncProducer[bytes, None]]:
        return AsyncProducer

    def _consumer_class(self) -> type[ShareConsumer]:
        return ShareConsumer

    def consumer(self, queue: str, **arguments: Any) -> ShareConsumer:
        """Returns a new member of a queue's group, which the caller must close. It takes `ShareConsumerArguments`."""
        name = self.ensure(queue)
        return self._consumer_class()(name, group_id=name, **(self._consumer_arguments | arguments))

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
            sender = self._sender
            self._sender = None
        if sender is not None and not sender.is_inherited:
            sender.close()


def close_all() -> None:
    """Closes all connections of this process, for example before a fork. The test kit calls it around each test."""
    for connection in list(_connections):
        connection.close()


def _declared_by(declaration: type, arguments: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in arguments.items() if name in declaration.__annotations__}
