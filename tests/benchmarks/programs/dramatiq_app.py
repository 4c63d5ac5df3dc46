"""The actor of the row "dramatiq", and the program that sends to it.

    python dramatiq_app.py COUNT PAUSE_S

BROKER is a URL of Redis or the address of Klamm, and QUEUE the name of the queue. Each job appends its number, the
monotonic time, and the processor seconds of its worker to the file DONE. The sender connects with the job -1, and then
prints the processor seconds that the others have cost it.
"""

from __future__ import annotations

import os
import sys
import time

import dramatiq

if (address := os.environ["BROKER"]).startswith("redis://"):
    from dramatiq.brokers.redis import RedisBroker

    dramatiq.set_broker(RedisBroker(url=address))
else:
    from klamm.tasks.dramatiq import KlammBroker

    dramatiq.set_broker(KlammBroker(bootstrap_servers=address))
done = os.open(os.environ["DONE"], os.O_WRONLY | os.O_APPEND)


@dramatiq.actor(queue_name=os.environ["QUEUE"])
def note(number: int) -> None:
    os.write(done, f"{number} {time.monotonic()} {time.process_time()}\n".encode())


def main(count: int, pause_s: float) -> None:
    note.send(-1)
    print("ready", flush=True)
    sys.stdin.readline()
    began, began_cpu = time.monotonic(), time.process_time()
    for number in range(count):
        if pause_s:
            time.sleep(max(0, began + number * pause_s - time.monotonic()))
        note.send(number)
    print(time.process_time() - began_cpu)


if __name__ == "__main__":
    main(int(sys.argv[1]), float(sys.argv[2]))
