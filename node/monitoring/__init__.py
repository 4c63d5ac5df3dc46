"""What a node tells monitoring systems: metrics in Prometheus' text format, and whether it is alive and ready."""
