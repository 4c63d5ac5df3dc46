"""A task for Celery that notes an order in the file `billed`. Run as a program, this sends a task for each argument."""

import os
import sys
from pathlib import Path

from celery import Celery

servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
app = Celery(broker=f"confluentkafka://{servers.split(',')[0]}")
app.conf.update(
    task_default_queue="orders",
    task_acks_late=True,
    worker_prefetch_multiplier=1,
    worker_enable_remote_control=False,
    broker_transport_options={
        "replication_factor": 3,
        "wait_time_seconds": 1,
        "kafka_common_config": {"bootstrap.servers": servers},
        "kafka_consumer_config": {"group.id": "billing", "heartbeat.interval.ms": 200},
    },
)


@app.task(name="bill")
def bill(order):
    with Path("billed").open("a") as billed:
        print(order, file=billed)


if __name__ == "__main__":
    for order in sys.argv[1:]:
        bill.delay(order)
