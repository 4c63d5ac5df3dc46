"""What a process knows about the outcome of the records that it has sent, for its producers and its consumers."""
