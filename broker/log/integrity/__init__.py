"""How a log notices files that are damaged, lost or replaced."""
