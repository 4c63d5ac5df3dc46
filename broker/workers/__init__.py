"""Lets one broker use several cores: it starts processes that own partitions, as brokers do
(docs/operations/scaling.md).
"""
