"""Tests against a coordinator with TLS, client certificates and tokens."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import Connect

import pairdb

PROGRAM = os.environ.get("PAIRDB_COORDINATOR") or "coordinator"


def run(*arguments: str | Path) -> str:
    return subprocess.run([PROGRAM, *arguments], check=True, capture_output=True, text=True).stdout


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    """The options of a client for such a coordinator."""
    files = tmp_path_factory.mktemp("secure")
    run("certs", "-dev", files)
    token = run("token", "-dev", files, "-tenant", "default")
    (files / "config.hcl").write_text(f"""
        http {{
          listen = "127.0.0.1:0"
          tls {{
            cert_file      = "{files}/server.pem"
            key_file       = "{files}/server-key.pem"
            client_ca_file = "{files}/ca.pem"
          }}
        }}
        auth {{
          jwt {{
            key "dev" {{
              algorithm = "EdDSA"
              file      = "{files}/token.pem"
            }}
          }}
        }}
    """)
    command = [PROGRAM, "-dev", "-test", "-config", f"{files}/config.hcl"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        address = json.loads(process.stdout.readline())["http"]
        tls = {"ca": files / "ca.pem", "cert": files / "client.pem", "key": files / "client-key.pem"}
        yield {"addresses": address, "tenant": "default", "token": token, **tls}


def test_token_is_refreshed_once(connect: Connect, secure: dict[str, Any]) -> None:
    tokens = iter(["expired", secure["token"]])
    db = connect(**{**secure, "token": lambda: next(tokens)})
    db.put("k", "v")
    with db.mirror() as mirror:
        assert mirror["k"].text == "v"
    with pytest.raises(pairdb.Unauthenticated) as raised:
        connect(**{**secure, "token": lambda: "expired"}).put("k", "v")
    assert (raised.value.outcome, raised.value.attempts) == ("not_applied", 2)


def test_unknown_authority(connect: Connect, secure: dict[str, Any]) -> None:
    with pytest.raises(pairdb.Unavailable, match="CERTIFICATE_VERIFY_FAILED") as raised:
        connect(**{**secure, "ca": None}).get("k")
    assert raised.value.attempts == 1


def test_no_plain_text_with_an_authority(secure: dict[str, Any]) -> None:
    with pytest.raises(pairdb.InvalidRequest):
        pairdb.Client("http://127.0.0.1:50080", ca=secure["ca"])


def test_empty_authority() -> None:
    with pytest.raises(pairdb.InvalidRequest):
        pairdb.Client(ca="")
