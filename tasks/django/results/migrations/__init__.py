"""The migrations of the table of results."""
