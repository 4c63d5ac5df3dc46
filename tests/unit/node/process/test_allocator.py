"""The C allocator keeps freed memory for the next use, unless the environment sets it, and gives it back later."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.job("slow")

MEGABYTES_A_TURN = 6
TURNS = 200

# Repeatedly allocates and frees the memory of a fetch from six partitions, and prints the number of page faults.
PROGRAM = f"""
import resource
from klamm.node.process.allocator import keep_freed_memory

took_effect = keep_freed_memory()

def turn():
    blocks = [b"x" * (1 << 20) for _ in range({MEGABYTES_A_TURN})]

turn()
before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
for _ in range({TURNS}):
    turn()
print(took_effect, resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


# A thread takes and frees 20 MB, as gRPC's do. Prints how many of them the process keeps: at first, and after a while.
AFTER_A_LOAD = """
import asyncio, threading, psutil
from klamm.node.process.allocator import keep_freed_memory, return_freed_memory

def kept():
    return round((psutil.Process().memory_info().rss - before) / 2**20)

async def rest():
    returning = asyncio.create_task(return_freed_memory(0))
    for _ in range(3):
        await asyncio.sleep(0)
    returning.cancel()

took_effect = keep_freed_memory()
before = psutil.Process().memory_info().rss
thread = threading.Thread(target=lambda: [b"x" * (1 << 20) for _ in range(20)])
thread.start()
thread.join()
at_first = kept()
asyncio.run(rest())
print(took_effect, at_first, kept())
"""


def run(program: str = PROGRAM, **environment: str) -> tuple[bool, list[int]]:
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("MALLOC_", "GLIBC_"))}
    took_effect, *numbers = subprocess.run(
        [sys.executable, "-c", program], env=variables | environment, capture_output=True, text=True, check=True
    ).stdout.split()
    return took_effect == "True", list(map(int, numbers))


def test_memory_that_was_freed_is_used_again() -> None:
    took_effect, (faults,) = run()
    if not took_effect:
        pytest.skip("the C library is not glibc")
    assert faults < 4096  # enough for two rounds; if each of the 200 asked the kernel, it would be some 300,000


def test_memory_that_a_thread_has_freed_is_given_back() -> None:
    took_effect, (at_first, later) = run(AFTER_A_LOAD)
    if not took_effect:
        pytest.skip("the C library is not glibc")
    assert at_first >= 19 and later <= 3


def test_what_the_environment_says_of_the_allocator_stays() -> None:
    took_effect, _ = run(MALLOC_TRIM_THRESHOLD_="65536")
    assert not took_effect
