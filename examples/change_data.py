"""Turns the events of a database into its table. It writes a few itself, in the form that Debezium gives them."""

import json
import os
import uuid

import pyarrow as pa
from klamm.client import Admin, NewTopic, Producer
from klamm.tables import scan

SERVERS = os.environ.get("KLAMM_BOOTSTRAP_SERVERS", "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194")
COLUMNS = [
    {"field": "id", "type": "int32"},
    {"field": "state", "type": "string"},
    {"field": "due", "type": "int32", "name": "io.debezium.time.Date"},
    {"field": "note", "type": "string"},
]
ENVELOPE = {
    "type": "struct",
    "fields": [
        {"field": "before", "type": "struct", "fields": COLUMNS},
        {"field": "after", "type": "struct", "fields": COLUMNS},
        {"field": "source", "type": "struct", "fields": [{"field": "lsn", "type": "int64"}]},
        {"field": "op", "type": "string"},
    ],
}
EVENTS = [
    ("c", 1, {"id": 1, "state": "new", "due": 20454, "note": "Leave it at the door."}),
    ("c", 2, {"id": 2, "state": "new", "due": 20455, "note": "A gift."}),
    # An update that leaves a large value alone has a placeholder for it.
    ("u", 1, {"id": 1, "state": "paid", "due": 20454, "note": "__debezium_unavailable_value"}),
    ("d", 2, None),
]

topic = f"shop.public.orders-{uuid.uuid4().hex[:6]}"
with Admin(bootstrap_servers=SERVERS) as admin:
    admin.create_topics([NewTopic(topic, 1)])
with Producer(bootstrap_servers=SERVERS) as producer:
    for lsn, (operation, order_id, row) in enumerate(EVENTS):
        payload = {"before": None, "after": row, "source": {"lsn": lsn}, "op": operation}
        value = json.dumps({"schema": ENVELOPE, "payload": payload})
        producer.send(topic, value.encode(), key=json.dumps({"id": order_id}).encode())

events = pa.table(scan(topic, bootstrap_servers=SERVERS))
print(len(events), "events")
for order in pa.table(scan(topic, latest=True, bootstrap_servers=SERVERS)).to_pylist():
    print(f"order {order['id']}: {order['state']}, due {order['due']}, {order['note']}")
