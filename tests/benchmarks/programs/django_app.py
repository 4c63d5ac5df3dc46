"""The sender and the worker of the row "django". It has the variables and the output of dramatiq_app.py.

    python django_app.py COUNT 0
    python django_app.py work PROCESSES

BROKER is the address of Klamm, or "rq+" or "celery+" and a URL of Redis. With 0 processes, Klamm uses one thread.
"""

from __future__ import annotations

import multiprocessing
import os
import sys
import time
from functools import partial

FRAMEWORK, _, ADDRESS = os.environ["BROKER"].rpartition("+")
QUEUE = os.environ["QUEUE"]
done = os.open(os.environ["DONE"], os.O_WRONLY | os.O_APPEND)


def note(number: int) -> None:
    os.write(done, f"{number} {time.monotonic()} {time.process_time()}\n".encode())


if FRAMEWORK == "rq":
    import redis
    import rq

    queue = rq.Queue(QUEUE, connection=redis.Redis.from_url(ADDRESS))
    send = partial(queue.enqueue, "__main__.note", result_ttl=0)

    def work_alone() -> None:
        rq.SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")

    def work(process_count: int) -> None:
        for _ in range(process_count - 1):
            multiprocessing.get_context("fork").Process(target=work_alone, daemon=True).start()
        work_alone()

elif FRAMEWORK == "celery":
    from celery import Celery

    app = Celery(broker=ADDRESS)
    app.conf.update(task_acks_late=True, task_default_queue=QUEUE, task_ignore_result=True)
    send = app.task(note, name="note").delay

    def work(process_count: int) -> None:
        app.worker_main(["--quiet", "worker", "--pool=prefork", f"--concurrency={process_count}", "--time-limit=1800"])

else:
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.tasks import task

    backend = {
        "BACKEND": "klamm.tasks.django.KlammBackend",
        "QUEUES": [QUEUE],
        "OPTIONS": {"bootstrap_servers": ADDRESS},
    }
    settings.configure(INSTALLED_APPS=["klamm.tasks.django"], TASKS={"default": backend})
    django.setup()
    note = task(note, queue_name=QUEUE)
    send = note.enqueue

    def work(process_count: int) -> None:
        call_command("klamm_worker", f"--processes={process_count}" if process_count else "--threads=1")


def main(count: int) -> None:
    send(-1)
    print("ready", flush=True)
    sys.stdin.readline()
    began_cpu = time.process_time()
    for number in range(count):
        send(number)
    print(time.process_time() - began_cpu)


if __name__ == "__main__":
    if sys.argv[1] == "work":
        work(int(sys.argv[2]))
    else:
        main(int(sys.argv[1]))
