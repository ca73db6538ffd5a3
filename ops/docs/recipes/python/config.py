"""Live configuration: all settings are in one value, so that they change together."""

import json
import logging
from collections.abc import Generator
from contextlib import closing
from typing import TypedDict

from pairdb import Client

KEY = "config/shop"
log = logging.getLogger(__name__)


class Config(TypedDict):
    max_items: int
    banner: str


def _parse(value: bytes) -> Config:
    """Fill in the defaults, and raise ValueError for invalid settings."""
    settings = json.loads(value)
    if not isinstance(settings, dict):
        raise ValueError("want a JSON object")
    max_items, banner = settings.get("max_items", 10), settings.get("banner", "")
    if type(max_items) is not int or max_items < 1 or not isinstance(banner, str):
        raise ValueError("want an integer of at least 1 in max_items, and text in banner")
    return {"max_items": max_items, "banner": banner}


def set_config(db: Client, config: Config) -> None:
    """Replace the configuration, if the new one is valid."""
    value = json.dumps(config).encode()
    _parse(value)
    db.put(KEY, value)


def follow_config(db: Client) -> Generator[Config, None, None]:
    """Yield the configuration: at once, and after each change.

    An absent key stands for the defaults. An invalid value is logged and skipped.
    """
    value, last = b"{}", None
    with closing(db.watch(KEY, relist=True)) as updates:
        for update in updates:
            if update.reset:  # The watch lists all keys anew.
                value = b"{}"
            for change in update.changes:
                if change.key == KEY:  # The prefix also matches longer keys.
                    value = change.entry.value if change.entry else b"{}"
            if update.resync or value == last:
                continue
            last = value
            try:
                config = _parse(value)
            except ValueError as error:
                log.warning("%s is ignored: %s", KEY, error)
            else:
                yield config
