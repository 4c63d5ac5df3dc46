"""How a log finds and reads batches."""
