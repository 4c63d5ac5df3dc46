"""More tasks for the example site. test_django.py copies this folder over it."""

import ctypes
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from django.db import connection, transaction
from django.tasks import task


@task
def wait(name):
    os.write(1, f"began {name} in {os.getpid()}\n".encode())
    while not Path("go").exists():
        time.sleep(0.01)
    os.write(1, f"did {name}\n".encode())


@task
def use_database():
    os.write(1, f"was connected: {connection.connection is not None}\n".encode())
    connection.ensure_connection()


@task(takes_context=True)
async def add(context, one, other, failures=0):
    if context.attempt <= failures:
        raise ValueError(f"attempt {context.attempt}")
    return one + other


@task
def misbehave(how):
    return sys.exit(3) if how == "exit" else object()


@task
def query(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)


@task
def hand_on():
    add.enqueue(1, 2)


def note(text):
    os.write(1, f"{text}\n".encode())


@task
def say(word):
    note(f"said {word} in {os.getpid()}")


@task
def hang():
    """Starts a process, and then holds the GIL for ever."""
    helper = subprocess.Popen(["sleep", "600"])
    note(f"hangs in {os.getpid()} with {helper.pid}")
    while True:
        ctypes.PyDLL(None).pause()


@task
def crash():
    """Dies, and leaves a process behind that keeps the pipe to the parent open."""
    helper = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
    helper.start()
    note(f"crashes with {helper.pid}")
    os.kill(os.getpid(), signal.SIGKILL)


@task
def use_processes():
    exit_codes = set()
    for _ in range(10):  # a signal right after the fork must count too
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
        child.start()
        child.terminate()
        child.join()
        exit_codes.add(child.exitcode)
    note(f"children ended with {exit_codes}, start method {multiprocessing.get_start_method(allow_none=True)}")


@task
def use_terminal():
    done = subprocess.run(["sh", "-c", "stty -echo || stty -echo < /dev/tty"], check=False)
    note(f"found a terminal: {done.returncode == 0}")


@task
def change_arguments(items, options):
    items.pop()
    options[1, 2] = "a key that JSON does not have"


@task
def leave_autocommit_off():
    transaction.set_autocommit(False)
