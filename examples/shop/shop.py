"""A shop's billing: for each order, it charges the customer in SQLite and writes one invoice.

    KAFKA_BOOTSTRAP_SERVERS=127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094 python shop.py shop.db

It is an ordinary program for Kafka, and knows nothing of Klamm. After an error that the client cannot retry, it ends,
and whatever runs it starts it again. It then goes on from the last committed order.
"""

import json
import os
import signal
import sqlite3
import sys
import threading

from confluent_kafka import Consumer, Producer, TopicPartition


class Shop:
    transactional_id = "shop"

    def __init__(self, servers, database):
        self.database = sqlite3.connect(database)
        self.database.execute("CREATE TABLE IF NOT EXISTS charges (order_id INTEGER, customer TEXT, cents INTEGER)")
        self.producer = self.connect_producer(servers)
        self.consumer = Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": "billing",
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
            }
        )

    def connect_producer(self, servers):
        producer = Producer({"bootstrap.servers": servers, "transactional.id": self.transactional_id})
        # Without a connection, init_transactions waits for a timer. The client drops its first one, so it asks twice.
        for _ in range(2):
            producer.list_topics("invoices")
        producer.init_transactions()  # aborts what an earlier process left unfinished
        return producer

    def run(self):
        stopping = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: stopping.set())
        self.consumer.subscribe(["orders"])
        while not stopping.is_set():
            for message in self.receive():
                self.handle(message)
        self.consumer.close()

    def receive(self):
        message = self.consumer.poll(0.5)
        return [] if message is None or message.error() else [message]

    def handle(self, message):
        order = self.parse(message)
        if order is not None:
            self.charge(order)
        self.finish(message, order)

    def parse(self, message):
        """Returns the order, or None: a record that is no order must not block those behind it."""
        try:
            order = json.loads(message.value())
            return {"id": int(order["id"]), "customer": str(order["customer"]), "cents": int(order["cents"])}
        except ValueError, TypeError, KeyError:
            print(f"skipped offset {message.offset()}, which is no order: {message.value()!r}")
            return None

    def charge(self, order):
        """Charges an order once, although it is read again if the shop ends before it has finished."""
        with self.database:
            self.database.execute(
                "INSERT INTO charges SELECT :id, :customer, :cents"
                " WHERE NOT EXISTS (SELECT 1 FROM charges WHERE order_id = :id)",
                order,
            )

    def finish(self, message, order):
        """Commits the invoice and the consumer's position together, or neither."""
        self.producer.begin_transaction()
        self.send_invoice(order)
        position = TopicPartition(message.topic(), message.partition(), message.offset() + 1)
        self.producer.send_offsets_to_transaction([position], self.group_metadata())
        self.producer.commit_transaction()

    def group_metadata(self):
        """Lets Kafka refuse the transaction if the partition has gone to another copy of the shop."""
        return self.consumer.consumer_group_metadata()

    def send_invoice(self, order):
        if order is not None:
            invoice = {"order": order["id"], "cents": order["cents"]}
            self.producer.produce("invoices", json.dumps(invoice), key=order["customer"])

    @classmethod
    def main(cls):
        cls(os.environ["KAFKA_BOOTSTRAP_SERVERS"], sys.argv[1]).run()


if __name__ == "__main__":
    Shop.main()
