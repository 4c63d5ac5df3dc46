"""`python -m klamm.deploy.image.before_stop SECONDS`: the preStop hook of a node's pod in Kubernetes.

An upgrade stops a pod even while another one is away. This program delays that for as long as the cluster needs the
node. It learns that from metrics that need no token. A node knows when it is needed because another is away.
But a damaged replica, or a controller without a vote, looks healthy from outside, so the other nodes are asked too.

When the whole cluster stops, as in an uninstall, the first pod to go would make the others wait in vain. So each hook
shows on a port of its own that its pod is stopping, and waits only while some other node is going to stay.
"""

import argparse
import asyncio
import itertools
import socket
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from ...node.monitoring.metrics_access import NEEDED_METRICS, RECOVERY_METRICS

NODE_PORT: Final = 9404
HOOK_PORT: Final = 9089  # below all ports of the node, because those of its workers count upwards
_POLL_S: Final = 1.0
_CONNECT_S: Final = 2.0  # DNS may still list a pod that has gone, and its address never answers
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
                while await _must_wait():
                    if not has_logged:
                        log(f"stop_delayed seconds_max={timeout_s:g} reason=another node is away or catching up")
                        has_logged = True
                    await asyncio.sleep(_POLL_S)
        except TimeoutError:
            log("stop_delay_expired action=bring the other nodes back, because writes may fail until then")


async def _must_wait() -> bool:
    try:
        addresses = await asyncio.to_thread(_pod_addresses)
    except socket.gaierror as error:
        # An uninstall deletes the service. If DNS only fails, its pod may have been on the machine that is away.
        return error.errno == socket.EAI_AGAIN and bool(await _sum_of(NEEDED_METRICS, "127.0.0.1", NODE_PORT))
    stays = await asyncio.gather(*map(_stays, addresses))
    staying = list(itertools.compress(addresses, stays))
    if not staying:
        return False
    needed = await _sum_of(NEEDED_METRICS, "127.0.0.1", NODE_PORT)
    if needed is None:  # a node that hangs or has not started is of no use to the others
        return False
    return needed > 0 or any(await asyncio.gather(*map(_is_recovering, staying)))


async def _is_recovering(address: str) -> bool:
    """Asks each worker of a node. Their ports follow one another."""
    port = NODE_PORT
    while (recovering := await _sum_of(RECOVERY_METRICS, address, port)) == 0:
        port += 1
    return recovering is not None


async def _sum_of(metrics: tuple[str, ...], host: str, port: int) -> float | None:
    """Returns the sum of some metrics of a process, or None if it does not answer."""
    query = "&".join(f"name[]={name}" for name in metrics)
    page = await _get(host, port, f"/metrics?{query}")
    if page is None:
        return None
    return sum(float(line.split()[-1]) for line in page.splitlines() if line.startswith(metrics))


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
            reader, writer = await asyncio.wait_for(asyncio.open_connection(host, port), _CONNECT_S)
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
