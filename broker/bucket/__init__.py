"""The bucket: its stores, the format of its objects, and how a partition's history is read from them (KIP-405)."""
