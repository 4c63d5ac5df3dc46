"""Takes COUNT records with confluent-kafka's share consumer. Each poll accepts the records of the one before.

    python share_client.py SERVERS TOPIC GROUP COUNT [one]

With `one`, it takes one record at a time and waits for each accept. It prints the seconds from `subscribe` to the first
record, the records per second from then to the last accept, and the number of its records.
"""

from __future__ import annotations

import sys
import time

from confluent_kafka import ShareConsumer


def consume(servers: str, topic: str, group: str, count: int, *, one_at_a_time: bool) -> None:
    settings = {"max.poll.records": 1} if one_at_a_time else {}
    with ShareConsumer({"bootstrap.servers": servers, "group.id": group, "log_level": 4, **settings}) as consumer:
        subscribed = time.monotonic()
        consumer.subscribe([topic])
        while not (first := len(consumer.poll(1.0))):
            pass
        began, got = time.monotonic(), first
        while got < count:
            if one_at_a_time:
                _accept(consumer)
            got += len(consumer.poll(1.0))
        _accept(consumer)
        print(began - subscribed, (got - first) / (time.monotonic() - began), got)


def _accept(consumer: ShareConsumer) -> None:
    for error in consumer.commit_sync().values():
        if error is not None:
            raise error


if __name__ == "__main__":
    consume(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]), one_at_a_time=sys.argv[5:] == ["one"])
