"""The coordinators behind the configured addresses. Each IP address of a name is one.

Lookups and probes run in the background, and only while the client makes calls. A coordinator that is new or has
failed gets calls once it has answered a probe, or if no other works. So a dead one delays calls at most once.

All state is replaced in single steps, and every wait ends by the clock. So threads and forks need no lock.
"""

import math
import socket
from contextlib import suppress
from time import monotonic

from ._addresses import Address, is_ip
from ._driver import Driver, Job
from ._errors import PairDBError
from ._http import Request
from ._interruptions import raise_if_interruption

_INTERVAL_SECONDS = 10  # The time between the lookups of a name, and between the probes of a coordinator.
_URGENT_SECONDS = 1  # The same for lookups after a failure, and for probes while no coordinator works.
_WAIT_SECONDS = 3  # How long calls wait for a lookup or a probe that they need.
_PROBE_SECONDS = 3
_LOOKUP_SECONDS = 30


class _Name:
    """A configured address, and the coordinators that it stands for."""

    def __init__(self, configured: Address) -> None:
        self.configured = configured
        self.addresses = [configured]
        self.looked_up_at = math.inf if is_ip(configured.host) else -math.inf
        self.running_until = 0.0
        self.awaited_until = 0.0

    def stale(self, now: float) -> bool:
        age = now - self.looked_up_at
        if age < _URGENT_SECONDS or now < self.running_until:
            return False
        return age >= _INTERVAL_SECONDS or any(address.avoided_until > now for address in self.addresses)

    def update(self, ips: list[str]) -> None:
        # A name with one address stays a name, for tools that trace or intercept HTTP.
        if not ips or (len(ips) == 1 and self.addresses == [self.configured]):
            return
        known = {address.ip: address for address in self.addresses}
        self.addresses = [known.pop(ip) if ip in known else self.configured.at(ip) for ip in ips]
        for address in known.values():
            address.retired = True


class Coordinators:
    def __init__(self, configured: list[Address]) -> None:
        self._names = [_Name(address) for address in configured]

    @property
    def addresses(self) -> list[Address]:
        return [address for name in self._names for address in name.addresses]

    async def refresh(self, driver: Driver, due: float) -> list[Address]:
        """Begin the lookups and probes that are due, and return the coordinators. Wait briefly if none works."""
        now = monotonic()
        limit = now + min(_WAIT_SECONDS, (due - now) / 3)
        pause = 0.001
        while True:
            unresolved = self._start_lookups(driver, now)
            addresses = self.addresses
            unproven = _start_probes(driver, addresses, now)
            if not (unresolved or unproven) or now >= limit:
                return addresses
            await driver.sleep(min(pause, limit - now))
            pause = min(2 * pause, 0.05)
            now = monotonic()

    def all_failed(self, urls: set[str]) -> bool:
        """Report whether every coordinator is avoided, and belongs to one of some configured addresses."""
        return all(address.url in urls and address.avoided_until for address in self.addresses)

    def _start_lookups(self, driver: Driver, now: float) -> bool:
        """Report whether the first lookup of a name is worth waiting for."""
        awaited = False
        for name in self._names:
            if name.stale(now):
                if name.looked_up_at == -math.inf:
                    name.awaited_until = now + _WAIT_SECONDS
                name.looked_up_at = now
                name.running_until = now + _LOOKUP_SECONDS
                spawn(driver, _look_up(driver, name))
            awaited |= now < name.awaited_until
        return awaited


def _start_probes(driver: Driver, addresses: list[Address], now: float) -> bool:
    """Report whether a probe is worth waiting for."""
    if len(addresses) == 1:
        return False
    avoided = [address for address in addresses if address.avoided_until]
    urgent = len(avoided) == len(addresses)
    interval = _URGENT_SECONDS if urgent else _INTERVAL_SECONDS
    for address in avoided:
        if now - address.probed_at >= interval and (urgent or address.avoided_until <= monotonic()):
            address.awaited_until = now + _WAIT_SECONDS
            address.probed_at = now
            spawn(driver, _probe(driver, address))
    return urgent and any(now < address.awaited_until for address in avoided)


def spawn(driver: Driver, job: Job) -> None:
    try:
        driver.spawn(job)
    except RuntimeError as error:  # An interpreter that is exiting starts no thread.
        raise_if_interruption(error)


async def _look_up(driver: Driver, name: _Name) -> None:
    address = name.configured
    try:
        with suppress(OSError):  # The known addresses outlast an outage of DNS.
            found = await driver.offload(lambda: socket.getaddrinfo(address.host, address.port, 0, socket.SOCK_STREAM))
            name.update(list(dict.fromkeys(str(each[4][0]) for each in found)))
    finally:
        name.running_until = 0
        name.awaited_until = 0


async def _probe(driver: Driver, address: Address) -> None:
    """Any response counts, because a proxy may hide the route. A connection does not: a frozen process accepts one."""
    due = monotonic() + _PROBE_SECONDS
    headers = {"Connection": "close"}  # A coordinator warns of a connection that stays open without a token.
    try:
        with suppress(PairDBError):
            await driver.send(address, Request("GET", "/health/live", headers=headers, connect_by=due, due=due))
            address.report(healthy=True)
            address.probed_at = -math.inf
    finally:
        address.awaited_until = 0
