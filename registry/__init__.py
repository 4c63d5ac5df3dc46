"""The schema registry: a program on the SDK with Confluent's HTTP API, and its state in the topic `_schemas`."""
