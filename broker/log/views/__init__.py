"""What the rest of the broker may ask of a log, by subject, beside the methods of `PartitionLog`."""
