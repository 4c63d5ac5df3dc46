"""The gRPC contracts, their generated code, and the types that all parts of Klamm share."""
