"""Groups of the consumer protocol (KIP-848): heartbeats in, assignments out. Pure."""
