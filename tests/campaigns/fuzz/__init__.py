"""The fuzzer, which sends malformed requests to a broker. Run it with `python -m campaigns.fuzz`."""
