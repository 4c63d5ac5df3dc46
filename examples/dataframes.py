"""Writes a week of orders from a DataFrame, reads them with polars and DuckDB, and draws the revenue of each hour.

It needs a cluster with a schema registry: `make cluster-up UP_OPTIONS=--registry`. The picture is saved as revenue.png.
Each `# %%` begins a cell, so editors can also run this file as a notebook.
"""

# %% Make up some orders.
import os
import random
import uuid
from datetime import UTC, datetime, timedelta

import duckdb
import matplotlib.dates
import matplotlib.pyplot as plt
import polars as pl
from klamm.tables import scan, write

os.environ.setdefault("KLAMM_BOOTSTRAP_SERVERS", "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194")
os.environ.setdefault("KLAMM_REGISTRY_URL", "http://127.0.0.1:8081")
TOPIC = f"cafe-orders-{uuid.uuid4().hex[:6]}"  # each run begins with an empty topic
MENU = {"coffee": (3.5, 9), "cake": (4.0, 15), "soup": (6.5, 12)}  # the price, and the busiest hour

dice, monday = random.Random(1), datetime(2026, 6, 1, tzinfo=UTC)
frame = pl.DataFrame(
    {
        "customer": f"customer-{dice.randrange(500)}",
        "item": item,
        "price": MENU[item][0],
        "ordered": monday + timedelta(days=dice.randrange(7), hours=dice.gauss(MENU[item][1], 1.5)),
    }
    for item in dice.choices(list(MENU), weights=[6, 3, 2], k=5000)
)

# %% Write them. This registers an Avro schema that is made from the columns.
print("wrote", write(TOPIC, frame, key="customer"), "orders")

# %% Read them back. A scan can be read many times, and by any library that knows Arrow.
orders = scan(TOPIC)
print("read", pl.DataFrame(orders).height, "orders")
revenue = duckdb.sql("""
    select item, date_trunc('hour', ordered at time zone 'UTC') as hour, sum(price) as revenue
    from orders group by all order by hour
""").pl()
print("the best item is", revenue.group_by("item").agg(pl.sum("revenue")).sort("revenue")["item"][-1])

# %% Draw.
hourly = revenue.pivot("item", index="hour", values="revenue").upsample("hour", every="1h").fill_null(0)
figure, axes = plt.subplots(figsize=(8, 2.8), layout="constrained")
axes.stackplot(hourly["hour"], [hourly[item] for item in MENU], labels=list(MENU))
axes.set(ylabel="revenue per hour", ymargin=0.25, xmargin=0)
axes.xaxis.set_major_formatter(matplotlib.dates.DateFormatter("%a"))
axes.legend(ncols=3, frameon=False, loc="upper right")
figure.savefig("revenue.png", dpi=90)
