"""The common workload: clients of three libraries write, read and commit, and record it all in a history."""
