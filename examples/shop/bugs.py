"""Shops with a bug each. All of them pass the tests as long as nothing goes wrong.

python bugs.py no_idempotence shop.db
"""

import json
import os
import sys
import uuid

from confluent_kafka import KafkaException, Producer
from shop import Shop


class NoIdempotence(Shop):
    """Uses the default producer, which writes a batch a second time if the response to it is lost."""

    def connect_producer(self, servers):
        return Producer({"bootstrap.servers": servers})

    def finish(self, message, order):
        self.send_invoice(order)
        self.producer.flush()
        self.consumer.commit(message, asynchronous=False)


class CommitBeforeDelivery(Shop):
    """Commits the order before its invoice is written, so a crash between the two loses the invoice."""

    def finish(self, message, order):
        self.consumer.commit(message, asynchronous=False)
        self.producer.begin_transaction()
        self.send_invoice(order)
        self.producer.commit_transaction()


class DoubleCharge(Shop):
    """Charges an order each time that it is read: Kafka's transaction does not cover the database."""

    def charge(self, order):
        with self.database:
            self.database.execute("INSERT INTO charges VALUES (:id, :customer, :cents)", order)


class PoisonRecord(Shop):
    """Crashes on a record that is no order, and reads the same record again after each restart."""

    def parse(self, message):
        return json.loads(message.value())


class RetryFromMemory(Shop):
    """Commits an order whose invoice was refused, and then tries again. A crash before that works loses the invoice."""

    def finish(self, message, order):
        try:
            super().finish(message, order)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            self.consumer.commit(message, asynchronous=False)
            self.producer = self.connect_producer(os.environ["KAFKA_BOOTSTRAP_SERVERS"])
            self.producer.begin_transaction()
            self.send_invoice(order)
            self.producer.commit_transaction()


class NoFencing(Shop):
    """Nothing stops a copy that has lost its partitions: each has its own transactional id, and commits offsets with
    group metadata from before it joined, which Kafka does not check.
    """

    def __init__(self, servers, database):
        self.transactional_id = f"shop-{uuid.uuid4()}"
        super().__init__(servers, database)
        self.first_metadata = self.consumer.consumer_group_metadata()

    def group_metadata(self):
        return self.first_metadata


class HighestId(Shop):
    """Takes every order below the highest charged id for a repeat. Sorting each batch hides that partitions have no
    common order, until one of them is late.
    """

    def receive(self):
        messages = super().receive()
        while messages and (message := self.consumer.poll(1.0)) is not None:
            messages += [] if message.error() else [message]
        return sorted(messages, key=lambda message: (self.parse(message) or {"id": 0})["id"])

    def charge(self, order):
        [(highest,)] = self.database.execute("SELECT coalesce(max(order_id), 0) FROM charges")
        if order["id"] > highest:
            super().charge(order)


BUGS = {
    "no_idempotence": NoIdempotence,
    "commit_before_delivery": CommitBeforeDelivery,
    "double_charge": DoubleCharge,
    "poison_record": PoisonRecord,
    "retry_from_memory": RetryFromMemory,
    "no_fencing": NoFencing,
    "highest_id": HighestId,
}

if __name__ == "__main__":
    BUGS[sys.argv.pop(1)].main()
