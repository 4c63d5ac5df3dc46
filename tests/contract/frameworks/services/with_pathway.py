"""Copies `orders` to `invoices` with Pathway."""

import os

import pathway as pw

servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
reading = {**servers, "group.id": "billing", "auto.offset.reset": "earliest", "heartbeat.interval.ms": "200"}
orders = pw.io.kafka.read({**reading, "enable.auto.commit": "false"}, "orders", autocommit_duration_ms=100)
pw.io.kafka.write(orders, servers, "invoices", format="raw", value=orders.data)
pw.run(monitoring_level=pw.MonitoringLevel.NONE)
