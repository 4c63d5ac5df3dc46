"""A task queue with retries and dead letters. Start more workers with the same group_id, and they share the jobs."""

import time

from klamm.client import Admin, Consumer, Producer, ShareConsumer

with Admin() as admin:  # creates the topics mails and dlq.mails and the group mails, unless they exist
    admin.ensure_queue("mails", attempts=3, backoff_ms=100)  # the pause doubles with each attempt

# This worker ends after a second without jobs. It logs each ConnectionError, and goes on.
queue = ShareConsumer("mails", group_id="mails", suppress=ConnectionError, consumer_timeout_ms=1000)
with queue, Producer() as producer:
    for address in ("ada@example.org", "busy@example.org", "down@example.org", "later@example.org", "nobody"):
        producer.send("mails", address.encode()).get()
    opens_at = time.monotonic() + 0.3
    for job in queue:
        with job:  # accepts the job at the end, or releases it for another attempt after an exception
            address = job.value.decode()
            if "@" not in address:
                job.reject("not an address")
            elif address.startswith("later") and time.monotonic() < opens_at:
                job.release(delay=0.3)  # "not now" costs no attempt; it could be up to a year
            elif address.startswith("down") or (address.startswith("busy") and job.delivery_count == 1):
                raise ConnectionError("no response")
            else:
                print(f"sent to {address} at attempt {job.delivery_count}")

with Consumer("dlq.mails", group_id="postmaster", consumer_timeout_ms=1000) as consumer:
    for dead_letter in consumer:
        reason = dict(dead_letter.headers)["__dlq.errors.message"].decode()
        print(f"dead letter: {dead_letter.value.decode()}: {reason}")
