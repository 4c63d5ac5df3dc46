"""`python -m klamm.deploy.image.before_stop SECONDS`: the preStop hook of a node's pod in Kubernetes.

An upgrade stops a pod even while another one is away. This program delays that for as long as the cluster needs the
node. It learns that from the node's metrics, which need no login.

When the whole cluster stops, as in an uninstall, the first pod to go would make the others wait in vain. So each hook
shows on a port of its own that its pod is stopping, and waits only while some other node is going to stay.
"""

from __future__ import annotations

import argparse
import asyncio
import socket
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

NODE_PORT: Final = 9404
HOOK_PORT: Final = 9089  # below all ports of the node, because those of its workers count upwards
METRICS: Final = ("klamm_needed_replicas", "klamm_controller_needed")
_POLL_S: Final = 1.0
_RESPONSE_S: Final = 10.0
_CONTAINER_LOG: Final = Path("/proc/1/fd/2")  # Kubernetes discards a hook's own output


def main() -> None:
    """Returns when the node may stop, or when the time is over."""
    parser = argparse.ArgumentParser(prog="python -m klamm.deploy.image.before_stop")
    parser.add_argument("seconds", type=float, help="the longest time to wait")
    asyncio.run(wait_while_needed(parser.parse_args().seconds, _log))


async def wait_while_needed(timeout_s: float, log: Callable[[str], None]) -> None:
    """Waits until the cluster can do without this pod's node, all pods are stopping, or the time is over."""
    with closing(await asyncio.start_server(_confirm_stopping, "0.0.0.0", HOOK_PORT)):
        try:
            async with asyncio.timeout(timeout_s):
                has_logged = False
                while await _is_needed() and await _does_any_node_stay():
                    if not has_logged:
                        log(f"stop_delayed seconds_max={timeout_s:g} reason=another node is away or catching up")
                        has_logged = True
                    await asyncio.sleep(_POLL_S)
        except TimeoutError:
            log("stop_delay_expired action=bring the other nodes back, because writes may fail until then")


async def _is_needed() -> bool:
    """Returns whether the node says that it is needed. One that hangs or has not started is of no use to anybody."""
    query = "&".join(f"name[]={name}" for name in METRICS)
    page = await _get("127.0.0.1", NODE_PORT, f"/metrics?{query}") or ""
    values = [float(line.split()[-1]) for line in page.splitlines() if line.startswith(METRICS)]
    return any(values)


async def _does_any_node_stay() -> bool:
    try:
        addresses = await asyncio.to_thread(_pod_addresses)
    except socket.gaierror as error:
        # An uninstall deletes the service. If DNS only fails, its pod may have been on the machine that is away.
        return error.errno == socket.EAI_AGAIN
    checks = [asyncio.create_task(_stays(address)) for address in addresses]
    try:
        for check in asyncio.as_completed(checks):  # the address of a pod that has gone may never answer
            if await check:
                return True
        return False
    finally:
        for task in checks:
            task.cancel()


def _pod_addresses() -> list[str]:
    """Returns the addresses of all pods of the cluster. A pod's full name ends with that of their headless service."""
    service = socket.getfqdn().partition(".")[2]
    entries = socket.getaddrinfo(f"{service}.", None, socket.AF_INET, socket.SOCK_STREAM)
    return [str(address[0]) for *_, address in entries]


async def _stays(address: str) -> bool:
    is_running = await _get(address, NODE_PORT, "/healthz") is not None
    return is_running and await _get(address, HOOK_PORT, "/") is None


async def _confirm_stopping(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    # An open port would not be enough, because the proxy of a service mesh accepts connections to any port.
    with closing(writer), suppress(OSError, EOFError, asyncio.LimitOverrunError):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nstopping\n")


async def _get(host: str, port: int, path: str) -> str | None:
    """Returns an HTTP response with its headers, or None unless it comes in time and has the status 200."""
    try:
        async with asyncio.timeout(_RESPONSE_S):
            reader, writer = await asyncio.open_connection(host, port)
            with closing(writer):
                writer.write(f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
                response = await reader.read()
    except OSError:
        return None
    return response.decode(errors="replace") if response.startswith(b"HTTP/1.1 200") else None


def _log(line: str) -> None:
    with suppress(OSError), _CONTAINER_LOG.open("a") as log:
        print(line, file=log)


if __name__ == "__main__":
    main()
