"""Takes COUNT records with confluent-kafka's share consumer. Each poll accepts the records of the one before.

    python share_client.py SERVERS TOPIC GROUP COUNT

It prints the records per second from the first record to the last accept, and the number of its records.
"""

import sys
import time

from confluent_kafka import ShareConsumer


def consume(servers: str, topic: str, group: str, count: int) -> None:
    with ShareConsumer({"bootstrap.servers": servers, "group.id": group, "log_level": 4}) as consumer:
        consumer.subscribe([topic])
        while not (first := len(consumer.poll(1.0))):
            pass
        began, got = time.monotonic(), first
        while got < count:
            got += len(consumer.poll(1.0))
        _accept(consumer)
        print((got - first) / (time.monotonic() - began), got)


def _accept(consumer: ShareConsumer) -> None:
    for error in consumer.commit_sync().values():
        if error is not None:
            raise error


if __name__ == "__main__":
    consume(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]))
