"""Runs whole clusters in one process, on simulated time, networks and disks."""

import harness.source  # noqa: F401
