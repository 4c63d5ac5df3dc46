"""Measures the longest pause of writes in a rolling restart without Kubernetes.

It has the same load as test_life_cycle.py, which reports that pause for an upgrade of the chart. Here too, each node is
a broker and a controller, and the next one stops after the chart's minReadySeconds.
"""

import argparse
import time

from klamm.deploy.local import LocalCluster
from kubernetes.load import Load
from kubernetes.namespace import MIN_READY_S


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    with LocalCluster(combined=True, over_tcp=True) as cluster, Load(cluster.bootstrap_servers).running() as load:
        print(f"start: {load.check()}")
        for node in (3, 2, 1):
            cluster.restart(node)
            time.sleep(MIN_READY_S)
        print(f"rolling restart: {load.check()}")


if __name__ == "__main__":
    main()
