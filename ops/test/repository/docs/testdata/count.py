"""Increments a new counter until the file "counting" is deleted. Each call must succeed, and take effect once."""

import pathlib
import time
import uuid

import pairdb

counter = str(uuid.uuid4())
counting = pathlib.Path("counting")
with pairdb.Client() as client:
    count = client.increment(counter)
    counting.touch()
    while counting.exists():
        time.sleep(0.05)
        count += 1
        assert client.increment(counter) == count
print(count, "increments without a failure")
