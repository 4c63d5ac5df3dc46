"""The implementation of `Consumer.run` and `AsyncConsumer.run`. Start reading in `loop.py`."""
