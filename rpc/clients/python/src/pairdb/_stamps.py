"""Stamps: the cluster's time beside an automatic idempotency key, which lets the cluster forget the key soon."""

from time import monotonic, time

_READING_SECONDS = 3600
_MAX_DELAY_SECONDS = 5
_MAX_TIMEOUT_SECONDS = 20
_SUSPENSION_SECONDS = 600


class ClusterClock:
    """The latest reading of the cluster's time. Safe for threads."""

    def __init__(self) -> None:
        self._reading: tuple[int, float, float] | None = None
        self._suspended_until = 0.0

    def observe(self, time_ms: str, success: bool, sent: float) -> None:
        """Note the time of a response. A success without one means that the cluster takes no stamps now."""
        now = monotonic()
        if not time_ms.isdecimal():
            if success:
                self._reading = None
        elif now - sent <= _MAX_DELAY_SECONDS:  # The time of a slow response may be old.
            self._reading = int(time_ms), now, time()

    def suspend(self) -> None:
        """Give no stamps for a while, because a coordinator has found one too late."""
        self._suspended_until = monotonic() + _SUSPENSION_SECONDS

    def stamp(self, due: float) -> int | None:
        """Return the stamp in milliseconds for a call with this deadline, or None if it needs an ordinary key."""
        now, reading = monotonic(), self._reading
        if reading is None or now < self._suspended_until or due - now > _MAX_TIMEOUT_SECONDS:
            return None
        time_ms, read_at, wall_time = reading
        elapsed = now - read_at
        if elapsed > _READING_SECONDS or abs(time() - wall_time - elapsed) > 1:  # The machine may have slept.
            return None
        return time_ms + int(elapsed * 1000)
