"""More tasks for the example site. test_django.py copies this folder over it."""

import os
import sys
import time
from pathlib import Path

from django.db import connection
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
def hand_on():
    add.enqueue(1, 2)
