"""`nc` as a client of TCP: health checks ask with `nc -z HOST PORT` whether a port is open. Exit code 0 or 1.

Debian's netcat-openbsd does not fit: it refuses `-w 2s`. This script imports nothing of Klamm, so that it starts
quickly.
"""

import argparse
import os
import select
import socket
import sys
from collections.abc import Sequence

_READ_BYTES = 65_536


def main(arguments: Sequence[str] | None = None) -> int:
    """Connects, and copies standard input and output unless -z is given."""
    parser = argparse.ArgumentParser(prog="nc")
    parser.add_argument("-z", action="store_true", help="only connect")
    parser.add_argument("-v", action="count", help="say what happens")
    parser.add_argument("-w", type=lambda text: float(text.removesuffix("s")), metavar="SECONDS", help="the timeout")
    parser.add_argument("-q", type=float, metavar="SECONDS", help="the timeout after the end of the input")
    parser.add_argument("-n", "-N", action="store_true", help="has no effect")
    parser.add_argument("host")
    parser.add_argument("port", type=int)
    given = parser.parse_intermixed_args(arguments)
    try:
        with socket.create_connection((given.host, given.port), given.w or None) as connection:
            if given.v:
                print(f"Connection to {given.host} {given.port} port [tcp/*] succeeded!", file=sys.stderr)
            if not given.z:
                _copy(connection, given.w or None, given.q)
    except OSError as error:
        if given.v or not given.z:
            print(f"nc: {given.host} port {given.port}: {error}", file=sys.stderr)
        return 1
    return 0


def _copy(connection: socket.socket, wait_s: float | None, last_wait_s: float | None) -> None:
    """Copies data in both directions until the server closes the connection or stays silent for too long."""
    sources = [connection.fileno(), sys.stdin.fileno()]
    while ready := select.select(sources, [], [], wait_s)[0]:
        if connection.fileno() in ready:
            if not (received := connection.recv(_READ_BYTES)):
                return
            sys.stdout.buffer.write(received)
            sys.stdout.buffer.flush()
        elif typed := os.read(sys.stdin.fileno(), _READ_BYTES):
            connection.sendall(typed)
        else:
            connection.shutdown(socket.SHUT_WR)
            sources.pop()
            wait_s = wait_s if last_wait_s is None or last_wait_s < 0 else last_wait_s


if __name__ == "__main__":
    sys.exit(main())
