"""What a client shares with its handles for other tenants. It refers to no handle, so none has to be closed."""

import os
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from weakref import WeakValueDictionary

from ._addresses import TLS, ContendedKeys
from ._calls import Gatherer, Route
from ._comparison import Comparisons
from ._coordinators import Coordinators
from ._driver import Driver, Event, Semaphore
from ._gather import LoopGatherer
from ._stamps import ClusterClock
from ._tokens import Renewer, Tokens

# These limits hold for each tenant under asyncio. Watches and leases do not count, so that load cannot delay a renewal.
_MAX_REQUESTS = 32
_MAX_GATHERED_CALLS = 1024
_SHARES = 4  # All tenants together have this many times the slots of one.


class _Share:
    """A Semaphore for one tenant, whose permits also count against those of all tenants."""

    def __init__(self, own: Semaphore, total: Semaphore) -> None:
        self._own = own
        self._total = total

    async def take(self, due: float) -> bool:
        if not await self._own.take(due):
            return False
        taken = False
        try:
            taken = await self._total.take(due)
        finally:
            if not taken:
                self._own.release()
        return taken

    def release(self) -> None:
        self._total.release()
        self._own.release()


class Slots:
    """Limits the attempts in flight, so that a slow tenant leaves room for others. An idle tenant takes no memory."""

    def __init__(self, semaphore: Callable[[int], Semaphore], per_tenant: int) -> None:
        self._semaphore = semaphore
        self._per_tenant = per_tenant
        self._total = semaphore(_SHARES * per_tenant)
        self._shares: WeakValueDictionary[str, Semaphore] = WeakValueDictionary()

    def of(self, tenant: str) -> Semaphore:
        if share := self._shares.get(tenant):
            return share
        return self._shares.setdefault(tenant, _Share(self._semaphore(self._per_tenant), self._total))


class Local:
    """The state of a client that neither a child process nor another event loop can share."""

    def __init__(self, driver: Driver, tokens: Tokens) -> None:
        self.driver = driver
        self.renewer = Renewer(tokens, driver)
        self.route = Route()
        self.gatherer: Gatherer | None = LoopGatherer(driver, self.route) if driver.suspends else None
        self.requests = Slots(driver.semaphore, _MAX_REQUESTS) if driver.semaphore else None
        self.gathered_calls = Slots(driver.semaphore, _MAX_GATHERED_CALLS) if driver.semaphore else None
        self.turns: dict[tuple[str, str], Event] = {}
        """The tenants and keys on which transactions take turns because of a conflict, with the last turn's end."""


@dataclass(repr=False)
class Pool:
    """The connections, the token, and what the client knows about the coordinators."""

    driver_type: type[Driver]
    coordinators: Coordinators
    tls: TLS
    tokens: Tokens

    def __post_init__(self) -> None:
        self.clock = ClusterClock()
        self.comparisons = Comparisons()
        self.contended = ContendedKeys()
        self.advice: set[str] = set()
        """The advice on queries that was logged already."""
        self.closed = False
        self._locals: dict[tuple[int, Hashable], Local] = {}

    @property
    def local(self) -> Local:
        place = os.getpid(), self.driver_type.scheduler()
        if place not in self._locals:
            for old, local in self._locals.copy().items():
                if old[0] == place[0] and local.driver.obsolete():  # Finalizers would disturb the parent's loop.
                    self._locals.pop(old, None)
            self._locals.setdefault(place, Local(self.driver_type(self.tls), self.tokens))
        return self._locals[place]

    async def close(self) -> None:
        try:
            await self.local.driver.close()  # The release of a cancelled lease may still need a connection.
        finally:
            self.closed = True
