"""Delayed records: the movers that take them from an inbox through the ladder to their topic."""
