"""The control server of a test cluster: it keeps the faults and the requests seen, and sends commands to brokers."""
