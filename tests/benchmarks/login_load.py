"""Two clients in processes of their own, for compare/rows_logins.py.

python login_load.py produce SERVERS TOPIC RATE SECONDS
python login_load.py logins HOST PORT USER PASSWORD RATE SECONDS

Each prints "ready" and waits for a line. `produce` sends RATE records per second with acks=all, each by itself, and
prints median and 99th percentile, in ms, from the call until the acknowledgement. `logins` opens RATE connections per
second, logs in with SCRAM-SHA-256 and closes them. It prints how many logins per second succeeded, and how many failed.

The password is hashed once, not for each login: that would be the work of a thousand other machines. For the same
reason `logins` uses plain sockets. With asyncio's streams it took as much processor time as the broker.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import select
import socket
import struct
import sys
import time
from collections.abc import Generator
from functools import cache

from confluent_client import connection
from confluent_kafka import Producer

SASL_HANDSHAKE = 17
SASL_AUTHENTICATE = 36
MECHANISM = b"SCRAM-SHA-256"
LOGIN_SECONDS_MAX = 20.0

Login = Generator[bytes, bytes, None]
"""Yields requests, and is sent the bodies of their responses."""


def produce(servers: str, topic: str, rate: int, seconds: int) -> None:
    """The records of the first second do not count."""
    took: list[float] = []
    producer = Producer({**connection(servers), "acks": "all", "linger.ms": 0, "max.in.flight": 5})
    producer.list_topics(topic, timeout=30)
    _begin()
    due = time.monotonic()
    for _ in range(rate * (seconds + 1)):
        due += 1 / rate
        while (early := due - time.monotonic()) > 0:
            producer.poll(min(early, 0.001))
        sent = time.monotonic()

        def acked(error: object, _: object, sent: float = sent) -> None:
            assert error is None, error
            took.append((time.monotonic() - sent) * 1000)

        producer.produce(topic, b"x" * 100, on_delivery=acked)
    assert producer.flush(30) == 0
    ordered = sorted(took[rate:])
    print(ordered[len(ordered) // 2], ordered[len(ordered) * 99 // 100])


def logins(host: str, port: int, user: str, password: str, rate: int, seconds: int) -> None:
    """At the times that are due, however long each takes."""
    poll, running = select.epoll(), dict[int, tuple[socket.socket, Login]]()
    count, begun, succeeded = rate * seconds, 0, 0
    _begin()
    began = time.monotonic()
    while (begun < count or running) and time.monotonic() < began + seconds + LOGIN_SECONDS_MAX:
        while begun < count and began + begun / rate <= time.monotonic():
            begun += 1
            peer, login = socket.socket(), _log_in(user, password)
            peer.connect((host, port))
            peer.sendall(next(login))
            running[peer.fileno()] = peer, login
            poll.register(peer, select.EPOLLIN)
        for descriptor, _ in poll.poll(1 / rate):
            peer, login = running[descriptor]
            try:
                peer.sendall(login.send(_body(peer)))
                continue
            except StopIteration:
                succeeded += 1
            except (OSError, AssertionError) as error:
                print(f"a login failed: {error!r}", file=sys.stderr)
            del running[descriptor]
            peer.close()
    print(succeeded / (time.monotonic() - began), count - succeeded)


def _log_in(user: str, password: str) -> Login:
    yield _request(SASL_HANDSHAKE, struct.pack(">h", len(MECHANISM)) + MECHANISM)
    first = f"n={user},r={time.monotonic_ns()}"
    response = _token((yield _authenticate(f"n,,{first}")))
    nonce, salt, iterations = (part[2:] for part in response.split(",")[:3])
    key = _client_key(password, salt, int(iterations))
    final = f"c=biws,r={nonce}"
    signed = hmac.digest(hashlib.sha256(key).digest(), f"{first},{response},{final}".encode(), "sha256")
    proof = (int.from_bytes(key) ^ int.from_bytes(signed)).to_bytes(len(key))
    response = _token((yield _authenticate(f"{final},p={base64.b64encode(proof).decode()}")))
    assert response.startswith("v="), response


@cache
def _client_key(password: str, salt: str, iterations: int) -> bytes:
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), iterations)
    return hmac.digest(salted, b"Client Key", "sha256")


def _authenticate(message: str) -> bytes:
    return _request(SASL_AUTHENTICATE, struct.pack(">i", len(message)) + message.encode())


def _request(api: int, body: bytes) -> bytes:
    """Version 1 of a request, without a client id."""
    request = struct.pack(">hhih", api, 1, 0, -1) + body
    return struct.pack(">i", len(request)) + request


def _body(peer: socket.socket) -> bytes:
    """The body of a response without an error. Over loopback, such a small one arrives in one piece."""
    frame = peer.recv(4096)
    assert len(frame) - 4 == int.from_bytes(frame[:4]), f"a response of {len(frame)} bytes is incomplete"
    assert frame[8:10] == b"\0\0", f"error {frame[8:10]!r}"
    return frame[8:]


def _token(body: bytes) -> str:
    (message_size,) = struct.unpack_from(">h", body, 2)
    begin = 4 + max(0, message_size)
    (size,) = struct.unpack_from(">i", body, begin)
    return body[begin + 4 : begin + 4 + size].decode()


def _begin() -> None:
    print("ready", flush=True)
    sys.stdin.readline()


def main() -> None:
    """What the first argument says."""
    what, *rest = sys.argv[1:]
    if what == "produce":
        servers, topic, rate, seconds = rest
        produce(servers, topic, int(rate), int(seconds))
    else:
        host, port, user, password, rate, seconds = rest
        logins(host, int(port), user, password, int(rate), int(seconds))


if __name__ == "__main__":
    main()
