"""Faults, recorded requests and movable time. Only a broker that was started with `--testing` imports this folder."""
