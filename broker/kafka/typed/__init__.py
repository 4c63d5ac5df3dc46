"""One typed class for each Kafka message, for all its versions. Written by `make messages`; do not edit."""
