"""The chaos campaign: overlapping faults of every kind hit a cluster under the common workload."""
