"""The invariants of transactions, T1 to T35 (docs/contributing/rules.md), checked from outside of the code under test.

Each module knows one source of evidence: the log of the coordinator, the logs of partitions, or what clients were told.
They serve both the whole cluster and the small world of transactions.
"""
