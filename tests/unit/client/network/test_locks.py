"""Real signals leave no lock held. With Python 3.14, a bare lock fails this test."""

import gc
import signal
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from klamm.client.network.locks import interrupt_safe


def _use_until_interrupted(lock: threading.Lock) -> None:
    while True:
        for _ in range(10_000):
            with lock:
                pass
        # Python can leave a signal pending. This call changes no mask, but runs the handlers of such signals.
        signal.pthread_sigmask(signal.SIG_BLOCK, ())


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="Windows has no timer signal")
@pytest.mark.parametrize("new_lock", [threading.Lock, threading.RLock], ids=["plain", "reentrant"])
def test_an_interrupted_with_statement_releases_the_lock(new_lock: Callable[[], threading.Lock]) -> None:
    previous_handler = signal.signal(signal.SIGALRM, signal.default_int_handler)
    gc.disable()  # a finalizer would swallow the exception
    try:
        for _ in range(100):
            lock = interrupt_safe(new_lock())
            with pytest.raises(KeyboardInterrupt):
                signal.setitimer(signal.ITIMER_REAL, 0.0001)
                _use_until_interrupted(lock)
            with pytest.raises(RuntimeError):  # it is not held
                lock.release()
    finally:
        gc.enable()
        signal.signal(signal.SIGALRM, previous_handler)


def test_the_lock_keeps_other_threads_out() -> None:
    lock = interrupt_safe(threading.RLock())
    with ThreadPoolExecutor(1) as other_thread:
        with lock, lock:
            assert not other_thread.submit(lock.acquire, blocking=False).result()
        assert other_thread.submit(lock.acquire, blocking=False).result()
