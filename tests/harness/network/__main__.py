"""Fails if this machine cannot run the test network. Without this check, its tests would only be skipped."""

import sys

from harness.network.lab import lab_obstacle

if reason := lab_obstacle():
    sys.exit(f"THE TEST NETWORK CANNOT RUN HERE: {reason}")
