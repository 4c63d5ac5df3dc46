"""How a share consumer counts `consumer_timeout_ms`, in virtual time."""

import asyncio
import math

import pytest
from harness.virtual_loop import run_virtual
from klamm.client.share.idle import wait_while_idle
from klamm.proto.errors import KafkaTimeoutError, NetworkError


def seconds_until_idle(outage_from_s, outage_until_s, *, hangs=False):
    async def main(loop):
        start_s = loop.time()

        async def check_brokers():
            if outage_from_s <= loop.time() - start_s < outage_until_s:
                if hangs:
                    await asyncio.Event().wait()
                raise NetworkError("refused")

        await wait_while_idle(check_brokers, 3_000, 1_000, 60_000)
        return loop.time() - start_s

    return run_virtual(main)


def test_the_time_counts_while_the_brokers_answer():
    assert seconds_until_idle(0, 0) == pytest.approx(2)


def test_the_count_begins_again_after_an_outage():
    assert seconds_until_idle(1.5, 10) == pytest.approx(13, abs=0.3)


@pytest.mark.parametrize(("hangs", "reason"), [(False, "refused"), (True, "do not answer")])
def test_a_long_outage_raises(hangs, reason):
    with pytest.raises(KafkaTimeoutError, match=reason):
        seconds_until_idle(0, math.inf, hangs=hangs)
