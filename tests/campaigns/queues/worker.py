"""A queue worker in Python: `LIBRARY GROUP TOPIC SETTING=VALUE...`.

It prints its journal (journal.py) until its input ends.
"""

import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final

from campaigns.queues.journal import FLAKY, HOPELESS, POISON, POSTPONED, POSTPONED_S, SLOW

LOCK_MS: Final = 2000
_THREADS: Final = 12
"""Slow jobs alone can keep three busy. With too few, a backlog would look like a stall."""


def note(what: str, job: str, delivery_count: int) -> None:
    os.write(sys.stdout.fileno(), f"{time.monotonic_ns()} {what} {job} {delivery_count}\n".encode())


def outcome_of(job: str, delivery_count: int) -> str:
    """QueueWorker.java has the same rules."""
    if job.startswith(POISON):
        return "REJECT"
    if job.startswith(HOPELESS) or (job.startswith(FLAKY) and delivery_count == 1):
        return "RELEASE"
    note("done", job, delivery_count)
    return "ACCEPT"


def with_sdk(group: str, topic: str, connection: dict[str, Any]) -> None:
    from klamm.client import KafkaError, ShareConsumer

    def work() -> None:
        for job in queue:
            name = f"{job.value.decode()}@{job.record.partition}-{job.record.offset}"
            note("delivered", name, job.delivery_count)
            if name.startswith(POSTPONED) and job.delivery_count == 1:
                is_copy = "__delay.group" in dict(job.headers)
                note("returned" if is_copy else "postponing", name, 1)
                if not is_copy:
                    with suppress(KafkaError):
                        job.release(delay=POSTPONED_S).get()
                    continue
            time.sleep(1.5 * LOCK_MS / 1000 if name.startswith(SLOW) else 0.002)
            outcome = outcome_of(name, job.delivery_count)
            with suppress(KafkaError):  # the SDK logs it
                getattr(job, outcome.lower())().get()
                if outcome == "ACCEPT":
                    note("accepted", name, job.delivery_count)

    with ShareConsumer(topic, **connection, group_id=group) as queue, ThreadPoolExecutor() as pool:
        threads = [pool.submit(work) for _ in range(_THREADS)]
        sys.stdin.read()
        queue.stop_taking()
    for thread in threads:
        thread.result()


def with_confluent(group: str, topic: str, connection: dict[str, Any]) -> None:
    from confluent_kafka import AcknowledgeType, ShareConsumer

    input_reader = threading.Thread(target=sys.stdin.read, daemon=True)
    input_reader.start()
    settings = {**connection, "group.id": group, "share.acknowledgement.mode": "explicit"}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        while input_reader.is_alive():
            accepted = []
            for message in consumer.poll(0.3):
                assert message.error() is None, message.error()
                name = f"{(message.value() or b'').decode()}@{message.partition()}-{message.offset()}"
                count = message.delivery_count() or 0
                note("delivered", name, count)
                outcome = outcome_of(name, count)
                consumer.acknowledge(message, AcknowledgeType[outcome])
                if outcome == "ACCEPT":
                    accepted.append((message.partition(), name, count))
            stored = {each.partition for each, error in consumer.commit_sync(20).items() if error is None}
            for partition, name, count in accepted:
                if partition in stored:
                    note("accepted", name, count)


if __name__ == "__main__":
    run = {"sdk": with_sdk, "confluent": with_confluent}[sys.argv[1]]
    run(sys.argv[2], sys.argv[3], dict(each.split("=", 1) for each in sys.argv[4:]))
