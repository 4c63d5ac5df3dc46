"""Counts `consumer_timeout_ms` for a share consumer. An outage must not look like an empty queue."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from ...proto.errors import KafkaError, KafkaTimeoutError

CHECK_INTERVAL_MS: Final = 1_000
_RETRY_S: Final = 0.25


async def wait_while_idle(
    check_brokers: Callable[[], Awaitable[None]], idle_ms: float, waited_ms: float, outage_ms_max: float
) -> None:
    """Returns when the brokers have answered for `idle_ms`. The caller cancels it if a job arrives.

    The count begins again after an outage, because the brokers then need a moment to deliver jobs.

    :param check_brokers: raises `KafkaError` unless they answer
    :param waited_ms: the part of `idle_ms` that has passed already
    :raises KafkaTimeoutError: they have not answered for `outage_ms_max`
    """
    now_s = asyncio.get_running_loop().time
    left_ms = idle_ms - waited_ms
    while True:
        asked_at_s = now_s()
        if await _wait_for_brokers(check_brokers, outage_ms_max):
            left_ms = idle_ms
        if left_ms <= 0:
            # A broker that was slow to answer, for example after a pause, is as late with its jobs.
            await asyncio.sleep(min(now_s() - asked_at_s, CHECK_INTERVAL_MS / 1000))
            return
        step_ms = min(left_ms, CHECK_INTERVAL_MS)
        await asyncio.sleep(step_ms / 1000)
        left_ms -= step_ms


async def _wait_for_brokers(check_brokers: Callable[[], Awaitable[None]], timeout_ms: float) -> bool:
    """Returns True if a check has failed before they answered."""
    failure: KafkaError | None = None
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            while True:
                try:
                    await check_brokers()
                except KafkaError as error:
                    failure = error
                    await asyncio.sleep(_RETRY_S)
                else:
                    return failure is not None
    except TimeoutError:
        raise KafkaTimeoutError(
            f"could not tell whether jobs are waiting within default_api_timeout_ms ({timeout_ms} ms): "
            f"{failure or 'the brokers do not answer'}"
        ) from failure
