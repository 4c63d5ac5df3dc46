"""The Django site of the campaign. It runs in an environment of its own, so the campaign cannot import it."""
