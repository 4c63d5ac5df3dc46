"""The mistakes of clients that a broker can see. Brokers, the SDK and the test kit share these definitions. Pure."""
