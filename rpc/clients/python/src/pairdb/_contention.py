"""The contended keys, whose updates are cheapest if all clients send them to one coordinator."""

from collections import OrderedDict
from collections.abc import Sequence
from time import monotonic

_MAX_KEYS, _MAX_KEYS_OF_CALL = 1024, 16
_MEMORY_SECONDS = 10


class ContendedKeys:
    """Maps keys to the tokens that coordinators have reported. Each step is atomic, so threads need no lock."""

    def __init__(self) -> None:
        self._reports: OrderedDict[str, tuple[str, float]] = OrderedDict()

    def report(self, keys: Sequence[str], follow: str) -> None:
        for key in keys[:_MAX_KEYS_OF_CALL]:
            self._reports.pop(key, None)
            self._reports[key] = follow, monotonic() + _MEMORY_SECONDS
            if len(self._reports) > _MAX_KEYS:
                self._reports.popitem(last=False)

    def follow(self, keys: Sequence[str]) -> str | None:
        """Return the smallest token of the keys, so that transactions on overlapping keys meet."""
        reports = filter(None, map(self._reports.get, keys))
        return min((follow for follow, end in reports if end > monotonic()), default=None)
