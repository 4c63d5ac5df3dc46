"""The broker's metrics, with the names that dashboards for Kafka use, and its checks for problems."""
