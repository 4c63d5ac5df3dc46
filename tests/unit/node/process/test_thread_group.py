"""Threads start when they are needed, and end with their group."""

import threading
from queue import SimpleQueue

from klamm.node.process.thread_group import ThreadGroup


def test_calls_run_side_by_side_up_to_the_size_and_the_threads_end_with_the_group():
    group = ThreadGroup("test", 3)
    together = threading.Barrier(3, timeout=30)
    finished = SimpleQueue()

    def work():
        together.wait()
        finished.put(threading.current_thread())

    for _ in range(9):
        group.run(work)
    threads = {finished.get(timeout=30) for _ in range(9)}
    assert len(threads) == 3
    del group
    for thread in threads:
        thread.join(30)
        assert not thread.is_alive()


def test_work_waits_for_the_threads_that_exist_if_the_system_refuses_more(monkeypatch):
    group = ThreadGroup("test", 3)
    gate, finished = threading.Event(), threading.Event()
    group.run(gate.wait)

    def refuse(_):
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", refuse)
        try:
            group.run(finished.set)
        finally:
            gate.set()
    assert finished.wait(30)
