"""The parts shared by groups whose members only send heartbeats while the broker assigns (KIP-848). Pure."""
