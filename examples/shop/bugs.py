"""Four shops with a bug each. All of them pass the tests as long as nothing goes wrong.

python bugs.py no_idempotence shop.db
"""

import json
import sys

from confluent_kafka import Producer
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


BUGS = {
    "no_idempotence": NoIdempotence,
    "commit_before_delivery": CommitBeforeDelivery,
    "double_charge": DoubleCharge,
    "poison_record": PoisonRecord,
}

if __name__ == "__main__":
    BUGS[sys.argv.pop(1)].main()
