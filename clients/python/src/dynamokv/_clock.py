"""The clock of the cluster, for the deadlines of writes. The wall clock has no part in it."""

from time import monotonic

# The local clock may run faster than that of the cluster by this share.
DRIFT = 0.001


class ClusterClock:
    """A lower bound of the cluster's time, so that no attempt outlives the wait for it."""

    def __init__(self) -> None:
        # One tuple, so that no thread sees half of a change.
        self._reading: tuple[int, float] | None = None

    def note(self, clock_ms: int) -> None:
        self._reading = (clock_ms, monotonic())

    def deadline_ms(self, wait: float) -> int:
        """Returns 1 without a reading. A node refuses that, and tells its clock."""
        if not self._reading:
            return 1

        clock_ms, received = self._reading
        return later_ms(clock_ms, monotonic() - received + wait)


def later_ms(clock_ms: int, seconds: float) -> int:
    """Returns the least time that the cluster's clock shows after so many local seconds."""
    return clock_ms + int(seconds * 1000 * (1 - DRIFT))
