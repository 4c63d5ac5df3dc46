"""Writes three records and reads them, with Klamm's own client."""

from klamm.client import Consumer, Producer

# Klamm's client uses the gRPC port. One address is enough: the client learns the others from that broker.
TOPIC = "hello-sdk"  # the first record creates it
NAMES = ["Ada", "Grace", "Linus"]

# `send` only puts a record into a buffer. `get` waits until the cluster has it, and raises an error if that fails.
with Producer() as producer:
    for name in NAMES:
        written = producer.send(TOPIC, key=name.encode(), value=f"Hello, {name}".encode()).get()
        print(f"wrote partition {written.partition}, offset {written.offset}")

# The cluster remembers how far a group has read. A new group begins at the oldest record.
with Consumer(TOPIC, group_id="hello-sdk") as consumer:
    for _ in NAMES:  # a service would go on forever: `for record in consumer:`
        record = next(consumer)
        print(f"read partition {record.partition}, offset {record.offset}: {record.value.decode()}")
# The end of the block has committed the offsets, so the next run reads only its own records.
