"""Writes and reads any partition from this broker, through its leader."""
