"""Shared parts of every server process: start and stop, clock, file system and logging."""
