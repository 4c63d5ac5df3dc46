"""Recognizes clients that speak another protocol than Kafka's, and tells them so in their own.

Their first four bytes would be the length of a request, and are beyond every limit. Without an answer, a client only
sees that the connection is closed, and most try again and again without reporting why.
"""

from typing import Final, NamedTuple

_ADVICE: Final = "this port is for Kafka clients; Klamm's own clients and commands need the broker's GRPC port"


class WrongProtocol(NamedTuple):
    """What a client speaks: the answer that ends its attempt, and the reason for the broker's log."""

    response: bytes
    reason: str


_TEXT: Final = f"{_ADVICE}\n"
_NOT_HERE: Final = (
    f"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {len(_TEXT)}\r\nConnection: close\r\n\r\n"
    f"{_TEXT}"
).encode()
_HTTP_1: Final = WrongProtocol(_NOT_HERE, "the client speaks HTTP, and this port is for Kafka clients")
# gRPC takes this for a server that knows only HTTP/1, and fails the call at once. A proper GOAWAY it would answer with
# new attempts until the call's time is up.
_HTTP_2: Final = WrongProtocol(_NOT_HERE, f"the client speaks HTTP/2, as gRPC does; {_ADVICE}")
_TLS_REASON: Final = "the client speaks TLS, and this listener does not; set security.protocol=PLAINTEXT in the client"
# A fatal alert, handshake_failure (RFC 8446, section 6). Java's clients take it for a failed authentication, and stop.
# A closed connection they would take for a broken network, and go on trying.
_TLS_OF_JAVA: Final = WrongProtocol(b"\x15\x03\x03\x00\x02\x02\x28", _TLS_REASON)
# librdkafka explains a closed connection best: "connecting to a PLAINTEXT broker listener?"
# client case: no-tls-alert
_TLS: Final = WrongProtocol(b"", _TLS_REASON)
_HTTP_1_BEGINNINGS: Final = (b"GET ", b"HEAD", b"POST", b"PUT ", b"OPTI", b"DELE", b"CONN", b"PATC", b"TRAC")


def recognize(beginning: bytes) -> WrongProtocol | None:
    """Recognizes a client's protocol by its first four bytes, or returns None."""
    if beginning == b"PRI ":
        return _HTTP_2
    if beginning.startswith(b"\x16\x03"):
        # The first record of Java's TLS says version 3.3, that of OpenSSL and most others 3.1.
        # client case: tls-alert
        return _TLS_OF_JAVA if beginning[2] == 3 else _TLS
    return _HTTP_1 if beginning in _HTTP_1_BEGINNINGS else None
