"""Chooses the metadata that a recovery starts from, and finds out what they may lack. Pure.

The longest log is not the best one: a controller that was started from an old copy has gone on by itself. The brokers
tell which history counts, because their records were written under it.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ...cluster.history import UNKNOWN_TENURE, History
from ...cluster.image import MetadataImage
from ...proto.metadata_pb2 import MetadataPosition
from ...proto.recovery_pb2 import BrokerSurvey, ControllerSurvey
from ..decisions.state import ControllerState


@dataclass(frozen=True, slots=True)
class Base:
    """The newest metadata that were found. The image is empty if there are none."""

    image: MetadataImage
    source: str = ""  # such as "the folder of controller 3"
    history: History | None = None  # of a controller
    position: MetadataPosition | None = None  # of a broker's copy
    has_all_settings: bool = False  # no broker has seen newer settings, ACLs or users

    def contains(self, position: MetadataPosition) -> bool:
        """Returns True if the metadata have all that a broker at this position has seen."""
        if self.history is not None:
            return self.history.contains(position, self.image.end_offset)
        own = self.position
        if own is None or position.end_offset > own.end_offset:
            return False
        if position.controller_epoch == own.controller_epoch:
            return position.tenure_id == own.tenure_id or UNKNOWN_TENURE in (position.tenure_id, own.tenure_id)
        return position.controller_epoch < own.controller_epoch

    def explains(self, broker: BrokerSurvey) -> bool:
        """Returns True if a log of this broker that the metadata lack was deleted or moved away, not created later."""
        position = broker.position
        return (
            broker.HasField("position")
            and self.image.recovery.offset <= position.end_offset
            and self.contains(position)
        )


def choose_base(cluster_id: str, brokers: Sequence[BrokerSurvey], controllers: Sequence[ControllerSurvey]) -> Base:
    """Returns the newest metadata of this cluster that agree with what the brokers have seen."""
    copies = [broker for broker in brokers if broker.HasField("copy")]
    newest = max(copies, key=lambda broker: broker.copy.position.end_offset, default=None)
    positions = [broker.position for broker in brokers if broker.HasField("position")]
    candidates = []
    for controller in sorted(controllers, key=lambda survey: (survey.last_term, survey.last_index), reverse=True):
        state = ControllerState.restore(controller.state) if controller.state else ControllerState.empty()
        base = Base(state.image, f"the folder of controller {controller.controller_id}", state.history)
        if state.image.cluster_id == cluster_id and (newest is None or base.contains(newest.copy.position)):
            candidates.append(base)
    if candidates:
        base = max(candidates, key=lambda candidate: sum(map(candidate.contains, positions)))
    elif newest is not None:
        image = MetadataImage.empty().replay(newest.copy.records, newest.copy.position.end_offset)
        base = Base(image, f"the copy in the folder of broker {newest.broker_id}", position=newest.copy.position)
    else:
        return Base(MetadataImage.empty())
    seen = [broker for broker in brokers if broker.HasField("position")]
    # Without any position, nothing shows that the settings are the last ones.
    return replace(base, has_all_settings=bool(seen) and all(_has_settings_of(broker, base, copies) for broker in seen))


def _has_settings_of(broker: BrokerSurvey, base: Base, copies: Sequence[BrokerSurvey]) -> bool:
    """Returns True if the metadata have all settings that a broker has seen.

    A broker may have seen more than the metadata have, and still no other settings: copies are a little late.
    """
    position = broker.position
    return base.contains(position) or any(
        base.contains(holder.copy.position) and position.settings_offset <= holder.copy.position.end_offset
        for holder in copies
        if holder.broker_id == broker.broker_id or holder.copy.position.tenure_id == position.tenure_id
    )
