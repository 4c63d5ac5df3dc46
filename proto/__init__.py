"""What crosses a wire or is stored: the gRPC contracts, Kafka's formats, the identifiers and the errors."""
