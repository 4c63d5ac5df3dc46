"""gRPC keeps a socket open for as long as an object of one of its calls exists."""

import gc

import grpc.aio
import pytest
from harness.waiting import wait_for
from klamm.client import Consumer
from klamm.testing import Kit


def test_a_closed_consumer_leaves_no_call_for_the_garbage_collector(klamm: Kit, request: pytest.FixtureRequest) -> None:
    def streams() -> set[int]:
        return {id(call) for call in gc.get_objects() if issubclass(type(call), grpc.aio.StreamStreamCall)}

    klamm.topic("orders").seed(["tea"])
    request.addfinalizer(gc.enable)
    gc.disable()
    before = streams()
    with Consumer("orders", auto_offset_reset="earliest") as consumer:
        next(consumer)
        assert streams() - before
    wait_for(lambda: streams() <= before)
