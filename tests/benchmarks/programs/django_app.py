"""The sender and the worker of the row "django". It has the variables and the output of dramatiq_app.py.

python django_app.py COUNT 0
python django_app.py work
"""

from __future__ import annotations

import os
import sys
import time
from functools import partial

ADDRESS, QUEUE = os.environ["BROKER"], os.environ["QUEUE"]
done = os.open(os.environ["DONE"], os.O_WRONLY | os.O_APPEND)


def note(number: int) -> None:
    os.write(done, f"{number} {time.monotonic()} {time.process_time()}\n".encode())


if ADDRESS.startswith("redis://"):
    import redis
    import rq

    queue = rq.Queue(QUEUE, connection=redis.Redis.from_url(ADDRESS))
    send = partial(queue.enqueue, "__main__.note", result_ttl=0)

    def work() -> None:
        rq.SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")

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
    send, work = note.enqueue, partial(call_command, "klamm_worker")


def main(count: int) -> None:
    send(-1)
    print("ready", flush=True)
    sys.stdin.readline()
    began_cpu = time.process_time()
    for number in range(count):
        send(number)
    print(time.process_time() - began_cpu)


if sys.argv[1] == "work":
    work()
else:
    main(int(sys.argv[1]))
