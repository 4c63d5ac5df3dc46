"""Starts nodes: clusters of real processes on this machine, the container image, compose files and charts."""
