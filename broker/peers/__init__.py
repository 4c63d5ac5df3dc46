"""Requests between brokers: the stream that carries them, and appends and reads through the leader of a partition."""
