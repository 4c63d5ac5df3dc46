"""TCP's keepalive for the listeners of Kafka clients and of HTTP. gRPC has its own pings (`channels.py`).

A NAT or a firewall forgets a connection that has been idle for some minutes, and tells neither end. The client's next
request then waits for its whole timeout. Most clients do not turn keepalive on, so the server has to.
"""

import socket
import sys
from typing import Final

IDLE_S_MAX: Final = 60
"""The usual default is two hours, but the NATs of clouds forget a connection after about five minutes."""


def enable_keepalive(listening: socket.socket) -> None:
    """Turns keepalive on for the connections that a socket will accept. A shorter idle time of the system stays."""
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if sys.platform == "darwin":
        idle_option = socket.TCP_KEEPALIVE
    else:
        idle_option = socket.TCP_KEEPIDLE
    idle_s = _shorten(listening, idle_option, IDLE_S_MAX)
    # Linux waits for this interval, by default 75 seconds, even after a keepalive that was answered.
    _shorten(listening, socket.TCP_KEEPINTVL, idle_s)


def _shorten(listening: socket.socket, option: int, time_s_max: int) -> int:
    """Sets one of TCP's times, unless the system's is shorter. Returns the time that applies."""
    system_time_s = listening.getsockopt(socket.IPPROTO_TCP, option)  # 0 if the system does not tell
    if 0 < system_time_s <= time_s_max:
        return system_time_s
    listening.setsockopt(socket.IPPROTO_TCP, option, time_s_max)
    return time_s_max
