"""Decides where the partitions that this broker leads start. Followers take the start from their leader (rule 36)."""
