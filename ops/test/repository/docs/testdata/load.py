"""Writes, reads and lists through every coordinator, until the file "loaded" is deleted.

The script uses no PairDB client, because a client's retries would hide a failed request.
"""

import http.client
import os
import pathlib
import ssl
import time

trust = ssl.create_default_context(cafile=os.environ["COORDINATOR_CA"])
headers = {"Authorization": "Bearer " + os.environ["COORDINATOR_TOKEN"]}
coordinators = [
    http.client.HTTPSConnection(url.removeprefix("https://"), context=trust)
    for url in os.environ["COORDINATOR_HTTP_ADDR"].split(",")
]


def request(number, method, path, body=None):
    connection = coordinators[number % len(coordinators)]
    connection.request(method, "/v1/tenants/default/keys" + path, body, headers)
    response = connection.getresponse()
    text = response.read().decode()
    assert response.status < 300, f"{method} {path}: {response.status} {text}"
    return text


loaded = pathlib.Path("loaded")
loaded.touch()
rounds = 0
while loaded.exists():
    key = f"load/{rounds}"
    request(rounds, "PUT", "/" + key, key)
    assert request(rounds + 1, "GET", "/" + key) == key
    assert key in request(rounds + 2, "GET", "?prefix=" + key)
    rounds += 1
    time.sleep(0.005)

assert rounds > 0
for n in range(rounds):
    assert request(n, "GET", f"/load/{n}") == f"load/{n}"
print(rounds, "rounds without a failure")
