"""A row for Klamm alone: what ten thousand clients that do nothing cost a broker."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack

import psutil
from benchmarks.compare.row import Sample, Work
from harness.kafka_client import KEYS, encode, encode_header, request


def idle_connections(work: Work) -> Iterator[Sample]:
    """One broker. 10,000 connections ask for ApiVersions and Metadata, as clients do first, and stay open. The sample
    is the growth of the broker's resident memory, divided by their number. The row fails if the hard limit for open
    files is too low for them."""
    address, broker, count = work.cluster.addresses[1], psutil.Process(work.local.pid_of(1)), work.count(10_000)
    with ExitStack() as stack:
        first = stack.enter_context(_connect(*address))  # its requests import what the broker needs
        before = broker.memory_info().rss
        for _ in range(count):
            stack.enter_context(_connect(*address))
        after = broker.memory_info().rss
        assert _ask(first, _metadata()), "it still serves"
        assert broker.num_fds() > count
    yield Sample("memory for each", (after - before) / count / 1000)


def _connect(host: str, port: int) -> socket.socket:
    connection = socket.create_connection((host, port))
    _ask(connection, _api_versions())
    _ask(connection, _metadata())
    return connection


def _ask(connection: socket.socket, frame: bytes) -> bytes:
    connection.sendall(frame)
    (size,) = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
    return connection.recv(size, socket.MSG_WAITALL)


def _api_versions() -> bytes:
    return _frame("api_versions", 0, encode(request("api_versions", 0)))


def _metadata() -> bytes:
    return _frame("metadata", 1, encode(request("metadata", 1, topics=())))


def _frame(name: str, version: int, body: bytes) -> bytes:
    body = encode_header(KEYS[name], version, 1, "bench", flexible=False) + body
    return struct.pack(">i", len(body)) + body
