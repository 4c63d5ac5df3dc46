"""Compares the replicas of partitions (`klamm verify`).

cluster.py      the operation: all partitions of some topics, with its progress
partition.py    walks through the replicas of one partition, and narrows a difference down to offsets
comparison.py   the rules: which differences between replicas are wrong
findings.py     the results, and their wording
"""
