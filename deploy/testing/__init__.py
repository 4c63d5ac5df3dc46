"""The kit for testing programs that speak Kafka. Users import it as `klamm.testing`; docs/testing.md describes it."""
