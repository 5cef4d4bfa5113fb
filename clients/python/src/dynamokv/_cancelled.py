"""Writes whose callers have left.

Such a write may still arrive, but no node begins it after its deadline. The next write of its key
waits for that, and so is never undone by it.
"""

from time import monotonic

Name = tuple[str, bytes]


class Cancelled:
    """By keyspace and key, until when a cancelled write can begin."""

    def __init__(self) -> None:
        self._until: dict[Name, float] = {}

    def note(self, name: Name, until: float) -> None:
        # The dict is swept whenever it has doubled, so that a mass of cancellations stays cheap.
        if len(self._until).bit_count() == 1:
            for other, other_until in self._until.copy().items():
                if other_until < monotonic():
                    self._until.pop(other, None)

        self._until[name] = max(until, self.until(name))

    def until(self, name: Name) -> float:
        return self._until.get(name, 0.0)
