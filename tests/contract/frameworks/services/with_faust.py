"""Copies `orders` to `invoices` with Faust."""

import os

import faust

app = faust.App(
    "billing",
    broker=[f"kafka://{server}" for server in os.environ["KAFKA_BOOTSTRAP_SERVERS"].split(",")],
    topic_replication_factor=3,
    topic_partitions=3,
    value_serializer="raw",
    web_enabled=False,
    broker_commit_interval=0.2,
    broker_heartbeat_interval=0.2,
    stream_recovery_delay=0,
)
invoices = app.topic("invoices")


@app.agent(app.topic("orders"))
async def bill(orders):
    async for order in orders:
        try:
            await (await invoices.send(value=order))
        except Exception:  # noqa: BLE001 - any failure loses the order
            os._exit(1)  # or Faust commits the order


app.main()
