"""What is wrong with a cluster.

health.py           the rules: when a partition is under-replicated, and what a majority is
cluster_status.py   the state of all nodes and topics, and everything that is not as it should be (`klamm status`)
problems.py         the damage, waiting and repairs that nodes report, in sentences
remote.py           asks the nodes of any cluster for that state
outages.py          only what clients cannot do now, and which nodes must come back (the console)
"""
