"""The error that stops a broker when one of its workers fails."""


class WorkerError(Exception):
    """A worker has failed, or cannot start. The message says what to do."""

    def __init__(self, message: str, *, needs_a_human: bool) -> None:
        """Creates the error. `needs_a_human` means that another start would end in the same way."""
        super().__init__(message)
        self.needs_a_human = needs_a_human
