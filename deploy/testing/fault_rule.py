"""Has moved to `proto/testing/`, which brokers may import too."""

from ...proto.testing.fault_rule import Action, ActionKind, FaultRule, Selector

__all__ = ["Action", "ActionKind", "FaultRule", "Selector"]
