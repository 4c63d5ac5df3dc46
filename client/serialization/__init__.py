"""Turns keys and values into bytes and back, for all producers and consumers."""
