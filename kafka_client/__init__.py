"""A small blocking client for Kafka's protocol, which takes the properties of Kafka's Java client.

`klamm migrate` reads another cluster with it, and the tools of the container image send their requests with it.
Applications use the SDK in `client/` instead.
"""
