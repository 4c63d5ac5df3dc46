"""The comparison of the nodes' wall clocks, which keeps a wrong clock from deleting data."""
