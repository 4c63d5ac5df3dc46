"""Code that knows nothing of Kafka: text, JSON, units, times, background tasks and backoff."""
