"""The history of the common workload, and the rules that it must satisfy. `checker.py` is the entry point."""
