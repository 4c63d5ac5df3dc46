"""The rules of replication: leader, follower, ISR, high watermark. Pure."""
