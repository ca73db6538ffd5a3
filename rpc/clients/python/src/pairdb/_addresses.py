"""The choice of a coordinator."""

import random
import ssl
import threading
from collections.abc import Sequence
from os import PathLike
from time import monotonic

import httpx

from ._errors import InvalidRequest

File = str | PathLike[str]

_AVOID_SECONDS = 10


class Addresses:
    """Spreads requests over the coordinators, and avoids those that have failed. Safe for threads."""

    def __init__(self, addresses: str | Sequence[str], secure: bool) -> None:
        listed = addresses.split(",") if isinstance(addresses, str) else addresses
        self._urls = [_base_url(address.strip(), secure) for address in listed]
        if not self._urls:
            raise InvalidRequest("addresses is empty, want at least one HOST:PORT or URL")
        self.secure = any(url.startswith("https:") for url in self._urls)
        self.count = len(set(self._urls))
        self._lock = threading.Lock()
        self._avoided_until: dict[str, float] = {}

    def pick(self) -> str:
        with self._lock:
            now = monotonic()
            usable = [url for url in self._urls if self._avoided_until.get(url, now) <= now]
            url = random.choice(usable) if usable else min(self._urls, key=self._avoided_until.__getitem__)
            if url in self._avoided_until:  # Only one request finds out whether the coordinator is back.
                self._avoided_until[url] = now + _AVOID_SECONDS
            return url

    def report(self, url: str, healthy: bool) -> None:
        with self._lock:
            if healthy:
                self._avoided_until.pop(url, None)
            else:
                self._avoided_until[url] = monotonic() + _AVOID_SECONDS


def _base_url(address: str, secure: bool) -> str:
    schemes = ["https"] if secure else ["http", "https"]
    try:
        url = httpx.URL(address if "://" in address else f"{schemes[0]}://{address}")
    except httpx.InvalidURL as error:
        raise InvalidRequest(f"the address {address!r} is invalid: {error}") from None
    if url.scheme not in schemes or not url.host or url.query or url.fragment:
        raise InvalidRequest(f"the address is {address!r}, want HOST:PORT or a URL with {' or '.join(schemes)}")
    return str(url).rstrip("/")


def tls_context(needed: bool, ca: File | None, cert: File | None, key: File | None) -> ssl.SSLContext:
    if ca == "":  # The module ssl would trust the system's authorities instead.
        raise InvalidRequest("ca is empty, want a file or None")
    if key is not None and cert is None:
        raise InvalidRequest("key is set without cert")
    if not needed:
        return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # Loading the system's authorities is slow.
    context = ssl.create_default_context(cafile=ca)
    if cert is not None:
        context.load_cert_chain(cert, key)
    return context
