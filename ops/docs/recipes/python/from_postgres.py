"""Copies a table of Postgres into one tenant for each customer, or compares both sides.

Usage: python3 from_postgres.py copy|compare
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import groupby, islice
from typing import Any

import pairdb

ROWS = "SELECT * FROM tickets"
CUSTOMER_COLUMN = "customer_id"
TENANT_PREFIX = "customer-"
FOLDER = "ticket"  # the first part of each key
KEY_COLUMNS = ["id"]  # at least one more part: integers or text, unique within a customer

SET_UP_SESSION = """
    SET LOCAL row_security = off;  -- Postgres then refuses, where a policy would hide rows without an error.
    SET LOCAL timezone = 'UTC';
    SET LOCAL extra_float_digits = 3;  -- A lower setting can round floats.
    SET LOCAL intervalstyle = postgres;
    SET LOCAL bytea_output = hex;
"""
CONVERSIONS = {"money": "numeric", "bpchar": "text"}  # bpchar is char(n).
NUMBER_TYPES = {"int2", "int4", "int8", "numeric", "float4", "float8"}
PLAIN_TYPES = NUMBER_TYPES | {"bool", "text", "varchar", "json", "jsonb", "timestamptz", "date"}

Row = tuple[str, bytes]  # a key and its value


def select(query: str) -> Iterator[bytes]:
    """Yield the results of a query whose only column is JSON, as bytes."""
    command = ["psql", "-Xq1", "-v", "ON_ERROR_STOP=1", "-c", SET_UP_SESSION, "-c", f"COPY ({query}) TO STDOUT"]
    environment = os.environ | {"PGCLIENTENCODING": "UTF8"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as psql:
        for line in psql.stdout or []:
            yield line.rstrip().replace(b"\\\\", b"\\")  # COPY doubles each backslash.
    if psql.returncode != 0:
        sys.exit("psql has failed")


def quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def read_columns() -> tuple[str, dict[str, tuple[str, str, int]]]:
    """Return ROWS as a table with numbered columns, and by name each column's alias, type and levels of arrays."""
    nulls = f"SELECT r.* FROM (SELECT) one LEFT JOIN ({ROWS}) r ON false"  # one row, even if ROWS has none
    keys = select(f"SELECT to_json(json_object_keys(to_json(n.*))) FROM ({nulls}) n")
    names = [json.loads(key) for key in keys]
    aliases = [f"c{place}" for place in range(len(names))]
    renamed = f"r({', '.join(aliases)})"

    # The recursion looks through domains and arrays, down to the type of the single values.
    declared = ", ".join(f"pg_typeof({alias})::oid" for alias in aliases)
    types = select(f"""
        WITH RECURSIVE layers(id, place, levels) AS (
            SELECT id, place, 0 FROM ({nulls}) {renamed}, unnest(ARRAY[{declared}]) WITH ORDINALITY u(id, place)
            UNION ALL
            SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, place, levels + (typtype <> 'd')::int
            FROM layers JOIN pg_type ON oid = id WHERE typtype = 'd' OR typcategory = 'A'
        )
        SELECT json_build_array(CASE typtype WHEN 'e' THEN 'enum' ELSE typname END, levels)
        FROM layers JOIN pg_type ON oid = id WHERE typtype <> 'd' AND typcategory <> 'A' ORDER BY place
    """)
    columns: dict[str, tuple[str, str, int]] = {}
    for name, alias, found in zip(names, aliases, types, strict=True):
        if name in columns:
            print(f"warning: ROWS has the column {name!r} again, so only the later one is copied", file=sys.stderr)
        kind, levels = json.loads(found)
        columns[name] = (alias, kind, levels)
    return f"({ROWS}) {renamed}", columns


def prepare() -> str:
    """Warn of the columns that queries treat differently, and return ROWS with the conversions."""
    table, columns = read_columns()
    for name in [CUSTOMER_COLUMN, *KEY_COLUMNS]:
        if name not in columns:
            sys.exit(f"ROWS has no column {name!r}, want one of {list(columns)}")

    fields = []
    checks = []  # a column, what to warn of, and the condition that some row must meet for that
    for name, (alias, kind, levels) in columns.items():
        cast = ""
        if kind in CONVERSIONS and levels <= 1:  # Postgres cannot cast an array of a domain of arrays.
            cast = "::" + CONVERSIONS[kind] + "[]" * levels
        elif kind not in PLAIN_TYPES:
            checks.append((name, f"the type {kind}", "true"))
        elif kind in NUMBER_TYPES:
            checks.append((name, "NaN or Infinity", f"{alias}::text ~ 'NaN|Infinity'"))
        elif kind == "timestamptz":
            checks.append((name, "times beyond the years 1 to 9999", f"to_json({alias})::text ~ 'inf|BC|[0-9]{{5}}-'"))
        if levels > 0:  # Any array can have several dimensions, whatever its column declares.
            checks.append((name, "nested arrays", f"array_ndims({alias}) + {levels} > 2"))
        fields.append(f"{alias}{cast} AS {quote(name)}")

    results = ", ".join(["count(*) > 0", *(f"bool_or({condition})" for _, _, condition in checks)])
    [answer] = select(f"SELECT to_json(ARRAY[{results}]) FROM {table}")
    has_rows, *findings = json.loads(answer)
    if not has_rows:  # Otherwise a wrong database or a view that hides everything would pass the comparison.
        sys.exit("ROWS has no rows, want at least one")
    for (name, what, _), found in zip(checks, findings, strict=True):
        if found:
            print(f"warning: the column {name!r} has {what}, so queries can answer differently", file=sys.stderr)
    return f"SELECT {', '.join(fields)} FROM {table}"


def identifier(row: dict[str, Any], column: str) -> int | str:
    """Return a field that names the customer, or is a part of the key."""
    part: int | str = row[column]
    if type(part) not in (int, str):
        found = "NULL" if part is None else f"a {type(part).__name__}"  # The row itself may be confidential.
        sys.exit(f"a row has {found} in the column {column!r}, want an integer or text")
    return part


def read_rows() -> Iterator[tuple[str, str, bytes]]:
    """Yield the tenant, the key and the value of each row, one customer after another."""
    rows = prepare()
    for value in select(f"SELECT to_jsonb(r.*) FROM ({rows}) r ORDER BY r.{quote(CUSTOMER_COLUMN)}"):
        row = json.loads(value)  # This rounds decimals, so it serves only to find the tenant and the key.
        customer = identifier(row, CUSTOMER_COLUMN)
        key = pairdb.make_key(FOLDER, *(identifier(row, column) for column in KEY_COLUMNS))
        yield f"{TENANT_PREFIX}{customer}", key, value


def read_customers() -> Iterator[tuple[str, Iterator[Row]]]:
    for tenant, rows in groupby(read_rows(), lambda row: row[0]):
        yield tenant, ((key, value) for _, key, value in rows)


def copy(db: pairdb.Client) -> None:
    for tenant, rows in read_customers():
        with suppress(pairdb.TenantExists):
            db.create_tenant(tenant, partition_by="tenant")  # suits up to a million keys
        while batch := dict(islice(rows, 500)):
            db.for_tenant(tenant).put_many(batch)


def summarize(rows: Iterable[Row]) -> tuple[int, int]:
    """Return the number of the rows, and a checksum of their keys and values in any order."""
    count = 0
    checksum = 0
    for row in rows:
        count += 1
        checksum += hash(row)
    return count, checksum


def compare(db: pairdb.Client) -> None:
    source = {tenant: summarize(rows) for tenant, rows in read_customers()}
    target = {}
    for tenant in [found.id for found in db.list_tenants()]:
        if tenant.startswith(TENANT_PREFIX):
            entries = db.for_tenant(tenant).range(pairdb.key_prefix(FOLDER))
            target[tenant] = summarize((entry.key, entry.value) for entry in entries)

    equal = True
    for tenant in sorted(source | target):
        rows = source.get(tenant, (0, 0))
        keys = target.get(tenant, (0, 0))
        print(f"{tenant}: {rows[0]} rows, {keys[0]} keys,", "equal" if rows == keys else "DIFFERENT")
        equal = equal and rows == keys
    sys.exit(0 if equal else 1)


command = {"copy": copy, "compare": compare}[sys.argv[1]]
with pairdb.Client(timeout=60) as db:
    command(db)
