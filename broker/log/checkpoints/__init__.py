"""The offsets of all logs in a directory, which are written to its checkpoint files."""
