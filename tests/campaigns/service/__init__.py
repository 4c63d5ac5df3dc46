"""Three copies of a service that uses `run`, while they and the brokers are killed."""
