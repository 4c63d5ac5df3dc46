"""The implementation of `run` and `run_batches` of both consumers. Start reading in `loop.py`."""
