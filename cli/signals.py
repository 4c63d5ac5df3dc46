"""SIGTERM and SIGHUP end a command as Ctrl-C does.

They come from `timeout 10 klamm consume ...`, from service managers, and from a terminal that is closed. A consumer
that ends without leaving its group keeps its partitions until its session is over, which takes 45 s.
"""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

_SIGNALS: Final = tuple(getattr(signal, name) for name in ("SIGTERM", "SIGHUP") if hasattr(signal, name))
"""Windows has no SIGHUP."""


@contextmanager
def ended_like_ctrl_c() -> Iterator[None]:
    """Lets these signals raise KeyboardInterrupt in the block, once. Those that are ignored (`nohup`) stay so."""
    before = {number: handler for number in _SIGNALS if (handler := signal.getsignal(number)) is not signal.SIG_IGN}

    def interrupt(number: int, frame: FrameType | None) -> None:
        # `timeout` and shells send the signal twice. The second one must not interrupt what the first one began.
        for other in before:
            signal.signal(other, _do_nothing)
        raise KeyboardInterrupt

    for number in before:
        signal.signal(number, interrupt)
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _do_nothing(number: int, frame: FrameType | None) -> None:
    """Not SIG_IGN, which the programs that a command starts would inherit."""
