"""The probes between nodes, and what a node concludes from them."""
