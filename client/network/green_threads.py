"""Refuses to work under gevent and eventlet.

They turn the background threads of the SDK and of gRPC into greenlets. These never yield, so the whole process would
freeze. The check is not made at import, because gunicorn patches its workers after `--preload`.
"""

import sys

from ...proto.errors import IllegalStateError


def refuse_green_threads() -> None:
    """Checks that threads are real.

    :raises IllegalStateError: gevent or eventlet has patched them
    """
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_module_patched("threading"):
        raise _refusal("gevent")
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        raise _refusal("eventlet")


def _refusal(library: str) -> IllegalStateError:
    return IllegalStateError(
        f"Klamm's SDK needs real threads, but {library} has patched them; run with threads instead, such as gunicorn's "
        "`--worker-class gthread` or Celery's `--pool threads`, or use a Kafka client, such as kafka-python"
    )
