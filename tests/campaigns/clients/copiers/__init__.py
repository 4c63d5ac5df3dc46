"""The part of the common workload that reads, processes and writes in transactions."""
