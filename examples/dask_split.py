"""Reads a topic in parallel on a Dask cluster. Each worker gets a part of one scan, and fetches from the brokers.

For more machines, give `Client` the address of your scheduler, and install `klamm[tables]` for its workers.
"""

import logging
import os
import uuid

import dask.dataframe as dd
import pandas as pd
from dask.distributed import Client, LocalCluster
from klamm.client import Admin, NewTopic
from klamm.tables import scan, write

# Without a registry, the records are plain JSON.
CLUSTER = {
    "bootstrap_servers": os.environ.get("KLAMM_BOOTSTRAP_SERVERS", "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194"),
    "registry_url": "",
}


def main():
    topic = f"dask-readings-{uuid.uuid4().hex[:6]}"
    with Admin(bootstrap_servers=CLUSTER["bootstrap_servers"]) as admin:
        admin.create_topics([NewTopic(topic, 4)])
    readings = pd.DataFrame({"sensor": f"sensor-{number % 3}", "reading": number % 100} for number in range(30_000))
    write(topic, readings, **CLUSTER)

    whole = scan(topic, **CLUSTER)
    columns = whole.schema.empty_table().to_pandas()  # all parts have this schema
    # A worker that is closed during a heartbeat logs a harmless traceback. `compute` still raises the errors of tasks.
    cluster = LocalCluster(n_workers=2, host="127.0.0.1", dashboard_address=None, silence_logs=logging.CRITICAL)
    with cluster, Client(cluster):
        frame = dd.from_map(pd.DataFrame.from_arrow, whole.split(4), meta=columns)
        totals = frame.groupby("sensor")["reading"].agg(["count", "sum"]).compute()
    print(f"read in {frame.npartitions} parts")
    for sensor, count, total in totals.sort_index().itertuples():
        print(f"{sensor}: {count} readings, {total} in all")


if __name__ == "__main__":  # Dask's worker processes import this file
    main()
