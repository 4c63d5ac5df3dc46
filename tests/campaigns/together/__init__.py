"""One model test across all features: whichever of them meet in a topic, every reader sees the same records."""
