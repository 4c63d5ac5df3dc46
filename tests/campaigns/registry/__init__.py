"""The registry campaign: three schema registries write while they and their brokers fail."""
