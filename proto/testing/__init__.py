"""What the brokers of a test cluster and the process that controls them say to each other. Pure."""
