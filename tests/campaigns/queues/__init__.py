"""The queues campaign: workers of three libraries share a queue while they and the nodes fail."""
