"""A connection to a listener for Kafka clients, with TLS and login. Any broker forwards admin commands."""

import socket
import ssl
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, Self

from kio.schema.metadata.v12.request import MetadataRequest
from kio.schema.metadata.v12.response import MetadataResponse
from kio.schema.sasl_authenticate.v1.request import SaslAuthenticateRequest
from kio.schema.sasl_authenticate.v1.response import SaslAuthenticateResponse
from kio.schema.sasl_handshake.v1.request import SaslHandshakeRequest
from kio.schema.sasl_handshake.v1.response import SaslHandshakeResponse

from ..client.network.kafka_port import kafka_call
from ..client.network.scram import ScramLogin
from ..client.security import OAUTHBEARER
from ..client.structs import BrokerAddress
from ..proto.errors import BrokerNotAvailableError, ErrorCode, NodeNotReadyError, error_for
from ..proto.identifiers import RECORD_BATCH_BYTES_MAX
from .client_settings import ClientSettings, Login

_WAIT_MS: Final = 60_000  # as in Java. Scripts rely on it to wait for a broker that is still starting
_PAUSE_S: Final = 0.2
_CONNECT_S: Final = 5
_ATTEMPT_S_MIN: Final = 20  # a broker that has taken the connection may be busy
_RESPONSE_S: Final = 70  # longer than a broker works on a request
_RESPONSE_BYTES_MAX: Final = RECORD_BATCH_BYTES_MAX + (32 << 20)


def check(result: Any, about: str = "") -> None:
    """Checks the error code in a part of a response.

    :raises KafkaError: this part of a response has an error
    """
    code = ErrorCode.of(result.error_code)
    if code is not ErrorCode.NONE:
        message = getattr(result, "error_message", None) or code.message
        raise error_for(code, f"{about}: {message}" if about else message)


class Connection:
    """A connection that is ready for requests. `cluster` holds the broker's metadata, without topics."""

    def __init__(self, settings: ClientSettings, address: BrokerAddress, timeout_s: float = _RESPONSE_S) -> None:
        """Connects, logs in, and asks for the brokers.

        :raises OSError: no broker is there
        :raises KafkaError: the login fails
        """
        self._settings = settings
        tls = settings.tls()
        login = settings.bearer_login() or settings.login()
        self._socket = socket.create_connection(address, min(timeout_s, _CONNECT_S))
        try:
            self._socket.settimeout(timeout_s)
            if tls is not None:
                self._socket = tls.wrap_socket(self._socket, server_hostname=address.host)
            if login is not None:
                self._log_in(login)
            self.cluster = self.metadata(every_topic=False)
            self._socket.settimeout(_RESPONSE_S)
        except BaseException:
            self._socket.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def call[Response](self, request: Any, response: type[Response]) -> Response:
        """Sends a request of kio, and returns the response.

        :raises OSError: there is none
        """
        try:
            return kafka_call(self._socket, request, response, _RESPONSE_BYTES_MAX)
        except EOFError, ValueError:
            raise ConnectionError("no response of a broker; does security.protocol fit the listener?") from None

    def metadata(self, *, every_topic: bool) -> MetadataResponse:
        """Asks for the brokers that are alive, and perhaps for the topics that this client may see."""
        request = MetadataRequest(topics=None if every_topic else (), include_topic_authorized_operations=False)
        return self.call(request, MetadataResponse)

    def to_broker(self, broker_id: int) -> Connection:
        """Opens a new connection to the address that this broker advertises.

        :raises KafkaError, OSError: it is down
        """
        for broker in self.cluster.brokers:
            if broker.node_id == broker_id:
                return Connection(self._settings, BrokerAddress(broker.host, broker.port))
        raise BrokerNotAvailableError(f"no broker {broker_id} is running")

    def _log_in(self, login: Login) -> None:
        def exchange(message: bytes) -> bytes:
            response = self.call(SaslAuthenticateRequest(auth_bytes=message), SaslAuthenticateResponse)
            check(response)
            return response.auth_bytes

        check(self.call(SaslHandshakeRequest(mechanism=login.mechanism), SaslHandshakeResponse), login.mechanism)
        if login.mechanism == "PLAIN":
            exchange(f"\0{login.user}\0{login.password}".encode())
        elif login.mechanism == OAUTHBEARER:
            if exchange(f"n,,\1auth=Bearer {login.password}\1{login.user}\1".encode()):
                exchange(b"\1")  # the broker has refused the token, and now sends the error (RFC 7628)
        else:
            scram = ScramLogin(*login)
            scram.check(exchange(scram.last(exchange(scram.first()))))


@contextmanager
def connect(settings: ClientSettings, *, brokers: int = 1, wait_ms: int | None = None) -> Iterator[Connection]:
    """Waits until one of the servers answers and knows at least `brokers` brokers.

    :raises NodeNotReadyError: that takes longer than `wait_ms`, by default `default.api.timeout.ms`
    :raises KafkaError, OSError: the login fails, or the broker's certificate is not trusted
    """
    wait_ms = settings.number("default.api.timeout.ms", _WAIT_MS) if wait_ms is None else wait_ms
    deadline = time.monotonic() + wait_ms / 1000
    while isinstance(outcome := _first_ready(settings, brokers, deadline), Sequence):
        if time.monotonic() + _PAUSE_S >= deadline:
            raise NodeNotReadyError(f"not ready after {wait_ms / 1000:g} s: {'; '.join(outcome)}")
        time.sleep(_PAUSE_S)
    with outcome:
        yield outcome


def _first_ready(settings: ClientSettings, brokers: int, deadline: float) -> Connection | list[str]:
    """Returns a connection, or the problem at each server. The time is divided, so that a silent server does not use it
    all.
    """
    problems = []
    for address in settings.servers:
        timeout_s = max(_ATTEMPT_S_MIN, (deadline - time.monotonic()) / len(settings.servers))
        try:
            connection = Connection(settings, address, timeout_s)
        except ssl.SSLCertVerificationError:
            raise
        except OSError as error:
            problems.append(f"{address}: {error.strerror or error}")
            continue
        if len(connection.cluster.brokers) >= brokers:
            return connection
        connection.close()
        problems.append(f"{address} knows {len(connection.cluster.brokers)} of {brokers} brokers")
    return problems
