"""The project's test network: real processes and real TCP on links that can be slow, lossy, narrow or broken.

    with Lab() as lab, Cluster(lab, tmp_path) as cluster, Traffic(cluster, SDK) as traffic:
        with lab.impair(cluster.active_controller(), ALL, loss=0.2):
            traffic.wait_for_progress()
        traffic.check()

`lab.py` has the hosts and their faults, `cluster.py` the nodes, and `traffic.py` the clients that check every record.
The process must be in a network of its own (harness/own_network.py), as each test in tests/integration/network/ is.
"""
