"""Sends delayed jobs with the SDK for the row "waiting".

    python delayed_sender.py SERVERS TOPIC fill|time COUNT

`fill` sends jobs that are due in 1 to 30 days, and prints their number once all have left the inbox. `time` sends jobs
that are due in 1 to 25 s, reads them, and prints how late they were in seconds: the least, the median, and the 99th
percentile.
"""

from __future__ import annotations

import sys
import time
from random import Random

from klamm.client import Admin, Consumer, Producer, TopicPartition


def fill(servers: str, topic: str, count: int) -> None:
    random, inbox = Random(0), [TopicPartition(f"{topic}.delayed", 0)]
    with Admin(bootstrap_servers=servers) as admin, Consumer(bootstrap_servers=servers) as consumer:
        admin.ensure_delays(topic)
        with Producer(bootstrap_servers=servers, linger_ms=20) as producer:
            for _ in range(count):
                producer.send(topic, bytes(100), delay=random.uniform(1, 30) * 86_400)
        while consumer.beginning_offsets(inbox) != consumer.end_offsets(inbox):
            time.sleep(0.2)
        print(admin.count_scheduled([topic]))


def measure(servers: str, topic: str, count: int) -> None:
    random, partition, late = Random(0), TopicPartition(topic, 0), list[float]()
    with Producer(bootstrap_servers=servers) as producer, Consumer(bootstrap_servers=servers) as consumer:
        consumer.assign([partition])
        consumer.seek(partition, consumer.end_offsets([partition])[partition])
        for _ in range(count):
            delay = random.uniform(1, 25)
            producer.send(topic, str(time.time() + delay).encode(), delay=delay)
        while len(late) < count:
            late += (time.time() - float(each.value) for each in consumer.poll(1000).get(partition, ()))
    late.sort()
    print(late[0], late[count // 2], late[count * 99 // 100])


if __name__ == "__main__":
    {"fill": fill, "time": measure}[sys.argv[3]](sys.argv[1], sys.argv[2], int(sys.argv[4]))
