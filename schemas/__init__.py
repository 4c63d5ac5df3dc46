"""Avro, Protobuf and JSON Schema: checking, comparing, encoding and decoding, for registry, commands and console."""
