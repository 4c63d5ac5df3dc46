"""How a server of a test cluster takes faults from the control server: a broker, or the schema registry."""
