"""Everyday tasks with the test kit, run with each client library by `python -m campaigns.kit_tasks`."""
