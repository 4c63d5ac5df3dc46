"""Which signals a service takes for itself."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from klamm.client.service.signals import stopped_by_signals


@pytest.fixture(autouse=True)
def default_handler() -> Iterator[None]:
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous)


def test_the_first_signal_stops_all_services_and_the_second_interrupts() -> None:
    stopped = []
    with stopped_by_signals(lambda: stopped.append(1)), stopped_by_signals(lambda: stopped.append(2)):
        signal.raise_signal(signal.SIGINT)
        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)
    assert stopped == [1, 2]


def test_the_programs_own_handler_stays() -> None:
    called = []
    signal.signal(signal.SIGINT, lambda *_: called.append("program"))
    with stopped_by_signals(lambda: called.append("service")):
        signal.raise_signal(signal.SIGINT)
    assert called == ["program"]


async def test_the_handler_of_asyncio_is_replaced_and_comes_back() -> None:
    handler = signal.getsignal(signal.SIGINT)
    with stopped_by_signals(lambda: None):
        assert signal.getsignal(signal.SIGINT) is not handler
    assert signal.getsignal(signal.SIGINT) is handler


def test_another_thread_sets_no_handler() -> None:
    def handler_during_service() -> object:
        with stopped_by_signals(lambda: None):
            return signal.getsignal(signal.SIGINT)

    with ThreadPoolExecutor() as pool:
        assert pool.submit(handler_during_service).result() is signal.default_int_handler


FORKING_SERVICE = """
import multiprocessing, signal, time
from klamm.client.service.signals import stopped_by_signals

with stopped_by_signals(lambda: print("stopped")):
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(20,))
    child.start()
    child.terminate()
    child.join()
    print(child.exitcode)
    signal.raise_signal(signal.SIGTERM)
"""


@pytest.mark.job("slow")
def test_sigterm_ends_a_forked_child_and_still_stops_the_parent() -> None:
    output = subprocess.check_output([sys.executable, "-c", FORKING_SERVICE], text=True)
    assert output.split() == [str(-signal.SIGTERM), "stopped"]
