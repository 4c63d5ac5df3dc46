"""What brokers and clients must agree on about the topics of job queues."""

from typing import Final

KEEPS_JOBS: Final = "klamm.keeps.jobs"
"""Marks a topic whose retention by time stops at the oldest unfinished job. It needs metadata.version 37."""
