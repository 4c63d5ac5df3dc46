"""The consumer pauses the garbage collector for a moment, and always turns it on again."""

import gc
import subprocess
import sys
import threading

import pytest
from klamm.client.process import without_collector

FORKS = """
import gc, os
from klamm.client.process import without_collector

def fork():
    assert not gc.isenabled()
    child = os.fork()
    if not child:
        os._exit(0 if gc.isenabled() and not without_collector(gc.isenabled) and gc.isenabled() else 1)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

assert without_collector(fork) == 0
assert gc.isenabled()
"""


def test_it_rests_meanwhile() -> None:
    assert gc.isenabled()
    assert not without_collector(gc.isenabled)
    assert gc.isenabled()


def test_it_works_again_after_an_error() -> None:
    with pytest.raises(ZeroDivisionError):
        without_collector(lambda: 1 // 0)
    assert gc.isenabled()


def test_it_stays_off_where_it_was() -> None:
    gc.disable()
    try:
        without_collector(gc.isenabled)
        assert not gc.isenabled()
    finally:
        gc.enable()


def test_it_works_again_when_two_threads_overlap() -> None:
    inside, first_is_over = threading.Event(), threading.Event()

    def wait() -> None:
        inside.set()
        assert first_is_over.wait(10)

    second = threading.Thread(target=without_collector, args=(wait,))

    def start_second() -> None:
        second.start()
        assert inside.wait(10)

    without_collector(start_second)
    first_is_over.set()
    second.join()
    assert gc.isenabled()


def test_a_forked_child_has_it() -> None:
    subprocess.run([sys.executable, "-c", FORKS], check=True)
