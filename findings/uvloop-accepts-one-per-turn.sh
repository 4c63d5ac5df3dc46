#!/usr/bin/env bash
# uvloop 0.24.0 (PyPI): a server of `create_server` accepts one waiting connection in each turn of the event loop, whatever its
# `backlog` is. asyncio's own loop accepts up to `backlog` in one turn. So on a loop whose turns are long, uvloop's clients wait:
# 400 of them for 20 seconds at 50 ms a turn. Klamm's brokers accept the others themselves (broker/kafka/backlog.py).
#
# Seen, for 50 waiting connections: most in one turn: asyncio 50, uvloop 1
# Exit code 1 if version 0.24.0 behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/env"
"$folder/env/bin/pip" install --quiet --disable-pip-version-check uvloop==0.24.0
seen=$("$folder/env/bin/python" - <<'PROGRAM'
import asyncio
import socket

import uvloop


async def most_in_one_turn():
    accepted = []

    def protocol():
        accepted.append(asyncio.Protocol())
        return accepted[-1]

    server = await asyncio.get_running_loop().create_server(protocol, "127.0.0.1", 0, backlog=100)
    clients = [socket.create_connection(server.sockets[0].getsockname()) for _ in range(50)]
    most = 0
    while len(accepted) < len(clients):
        before = len(accepted)
        await asyncio.sleep(0)
        most = max(most, len(accepted) - before)
    server.close()
    return most


print(f"most in one turn: asyncio {asyncio.run(most_in_one_turn())}, uvloop {uvloop.run(most_in_one_turn())}")
PROGRAM
)
echo "$seen"
[ "$seen" = "most in one turn: asyncio 50, uvloop 1" ]
