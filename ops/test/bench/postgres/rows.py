"""The rows of the benchmark: their data, and each one's calls for PairDB and statements for Postgres."""

import itertools
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from driver_http import compact
from systems import PEERS, Build, Documents, Job, Postgres, System

Call = dict[str, Any]
Document = dict[str, Any]
Statement = list[Any]
"""Is SQL with its parameters."""

STATUSES = ["open", "paid", "sent", "lost"]
TABLE = (1000, 100_000)
BATCH = (100, 10_000)
LIBRARIES = set(PEERS) - {"cli"}


class Data:
    """The documents of one system. They are stored when a row first needs them, and are the same in each system."""

    def __init__(self, system: System, seed: int, keys: int) -> None:
        self.system, self.seed, self.keys = system, seed, max(keys, 100)
        self.random = random.Random(seed)
        self.words = ["".join(self.random.choices("etaoinshrdlucmfw", k=4 + i % 6)) for i in range(3000)]
        self.serial = itertools.count()
        self.made: dict[object, Any] = {}

    def once(self, name: object, make: Callable[[], Any]) -> Any:
        if name not in self.made:
            self.random.seed(f"{self.seed} {name}")  # Systems that have left out a row still get the same data.
            self.made[name] = make()
        return self.made[name]

    def document(self, size: int = 400) -> Document:
        """Return an order of about so many bytes."""
        r, words = self.random, self.words
        return {
            "status": r.choice(STATUSES),
            "placed": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1.7e9 + r.randrange(10**8))),
            "cents": r.randrange(100_000),
            "user": r.choice(words[:100]),
            "email": f"{r.choice(words)}.{r.getrandbits(48)}@example.com",
            "address": {"street": " ".join(r.choices(words, k=3)), "city": r.choice(words).title()},
            "note": " ".join(r.choices(words, k=16)).capitalize(),
            "items": [{"sku": r.choice(words), "price": r.randrange(10_000) / 100} for _ in range((size - 310) // 34)],
        }

    def documents(self, count: int, prefix: str = "", size: int = 400) -> Documents:
        prefix = prefix or f"new/{next(self.serial):08}/"
        return {f"{prefix}{i:08}": self.document(size) for i in range(count)}

    def tenant(self, name: str = "") -> str:
        """Return a tenant, which is a new one if it has no name."""
        name = name or f"t{next(self.serial)}"
        self.once(name, lambda: self.system.create(name))
        return name

    def stored(self, tenant: str, documents: Documents) -> Documents:
        self.system.store(self.tenant(tenant), documents)
        return documents

    def orders(self, size: int, kind: str = "orders", second: str = "placed") -> tuple[str, Documents]:
        """Return a tenant with so many orders, and an index on their status and a second field."""
        tenant = f"{kind}{size}"

        def fill() -> Documents:
            orders = self.stored(tenant, self.documents(size, "order/"))
            self.system.index(tenant, "order/", ["status", second])
            return orders

        return tenant, self.once(("orders", tenant), fill)

    def fixed(self, count: int, size: int) -> list[str]:
        """Return the keys of so many documents of a size in the tenant work, which rows may overwrite."""
        prefix = f"fixed/{count}x{size}/"
        return list(self.once(prefix, lambda: self.stored("work", self.documents(count, prefix, size))))

    def any_key(self) -> str:
        """Return one of the keys for workers. Without its last digit, it is the prefix of ten."""
        if "keys" not in self.made:
            self.made["keys"] = self.fixed(self.keys // 10 * 10, 400)
        return str(self.random.choice(self.made["keys"]))


@dataclass
class Row:
    make: Callable[[Data, int], Job]
    sizes: tuple[int, ...]  # It is empty if the size is the number of workers.
    interfaces: set[str]


ROWS: dict[str, Row] = {}


def row(
    sizes: tuple[int, ...] = (), interfaces: set[str] | None = None
) -> Callable[[Callable[[Data, int], Job]], None]:
    def add(make: Callable[[Data, int], Job]) -> None:
        ROWS[make.__name__.strip("_")] = Row(make, sizes, interfaces or (set(PEERS) if sizes else LIBRARIES))

    return add


def call(op: str, *sql: Statement, **arguments: object) -> Call:
    return {"call": {"op": op, **arguments}, "sql": sql}


def repeated(tenant: str, items: float, result: int, make: Callable[[], Call]) -> Job:
    """Return a job for one worker, which repeats a small call so that it can be measured."""
    return Job(tenant, [[make() for _ in range(min(max(int(2000 / items), 1), 10))]], result, items)


def select(tenant: str, rest: str = "", *parameters: object) -> Statement:
    return [f"SELECT key, doc FROM {tenant} {rest}", *parameters]


def upsert(tenant: str, documents: Documents) -> Statement:
    conflict = "ON CONFLICT (key) DO UPDATE SET doc = excluded.doc"
    if len(documents) == 1:
        return [f"INSERT INTO {tenant} VALUES ($1, $2) {conflict}", *next(iter(documents.items()))]
    return [f"INSERT INTO {tenant} SELECT * FROM jsonb_each($1::jsonb) {conflict}", documents]


def serializable(*statements: Statement) -> list[Statement]:
    return [["BEGIN ISOLATION LEVEL SERIALIZABLE"], *statements, ["COMMIT"]]


def under(prefix: str) -> str:
    return f"WHERE key >= '{prefix}' AND key < '{prefix}~'"


def adding(tenant: str, field: str, delta: int) -> str:
    total = f"to_jsonb(coalesce((doc->'{field}')::int, 0) + {delta})"
    return f"UPDATE {tenant} SET doc = jsonb_set(doc, '{{{field}}}', {total})"


def get_call(key: str) -> Call:
    return call("get", select("work", "WHERE key = $1", key), key=key)


def put_call(key: str, document: Document, tenant: str = "work") -> Call:
    return call("put", upsert(tenant, {key: document}), key=key, doc=document)


def patch_call(key: str) -> Call:
    return call("patch", [adding("work", "cents", 1) + " WHERE key = $1", key], key=key)


def update_call(key: str, document: Document) -> Call:
    sql = select("work", "WHERE key = $1 FOR UPDATE", key), upsert("work", {key: document})
    return call("update", ["BEGIN"], *sql, ["COMMIT"], key=key, doc=document)


def transaction_call(documents: Documents) -> Call:
    sql = serializable(select("work", "WHERE key = ANY($1)", list(documents)), upsert("work", documents))
    return call("transaction", *sql, docs=documents)


def page_call(prefix: str) -> Call:
    return call("list", select("work", under(prefix) + " ORDER BY key LIMIT 10"), prefix=prefix, limit=10)


def newest_call(d: Data, tenant: str) -> Call:
    status = d.random.choice(STATUSES)
    sql = select(tenant, "WHERE doc->>'status' = $1 ORDER BY doc->>'placed' DESC LIMIT 10", status)
    return call("query", sql, prefix="order/", where={"status": status}, order_by=["placed"], reverse=True, limit=10)


# A web application's workers, each of which makes one call at a time. In Python, they are processes.


def busy(workers: int, make: Callable[[], Call], result: int = 1, tenant: str = "work", calls: int = 240) -> Job:
    return Job(tenant, [[make() for _ in range(max(calls // workers, 2))] for _ in range(workers)], result, 1)


@row()
def read(d: Data, workers: int) -> Job:
    """a get"""
    return busy(workers, lambda: get_call(d.any_key()))


@row()
def write(d: Data, workers: int) -> Job:
    """a put"""
    return busy(workers, lambda: put_call(d.any_key(), d.document()))


@row()
def conditional(d: Data, workers: int) -> Job:
    """a put that requires the version of the worker's last one"""

    def chain() -> list[Call]:
        key, documents = f"new/{next(d.serial)}", [d.document() for _ in range(max(240 // workers, 2))]
        update = "UPDATE work SET doc = $2 WHERE key = $1 AND doc->>'email' = $3"
        sql = [[update, key, new, old["email"]] for old, new in itertools.pairwise(documents)]
        sql.insert(0, ["INSERT INTO work VALUES ($1, $2)", key, documents[0]])
        return [call("put_if", statement, key=key, doc=doc) for statement, doc in zip(sql, documents, strict=True)]

    return Job(d.tenant("work"), [chain() for _ in range(workers)], 1, 1)


@row()
def hot_write(d: Data, workers: int) -> Job:
    """all workers put one key"""
    return busy(workers, lambda: put_call(d.fixed(1, 401)[0], d.document()))


@row()
def update(d: Data, workers: int) -> Job:
    """a function that changes one document; FOR UPDATE"""
    return busy(workers, lambda: update_call(d.any_key(), d.document()))


@row()
def large_update(d: Data, workers: int) -> Job:
    """the same with 8 kB"""
    keys = d.fixed(d.keys // 10, 8000)
    return busy(workers, lambda: update_call(d.random.choice(keys), d.document(8000)))


@row()
def hot_update(d: Data, workers: int) -> Job:
    """all workers update one document"""
    return busy(workers, lambda: update_call(d.fixed(1, 402)[0], d.document()))


@row()
def small_patch(d: Data, workers: int) -> Job:
    """adds to one field; jsonb_set"""
    return busy(workers, lambda: patch_call(d.any_key()))


@row()
def hot_patch(d: Data, workers: int) -> Job:
    """all workers patch one document"""
    return busy(workers, lambda: patch_call(d.fixed(1, 403)[0]))


@row()
def transfer(d: Data, workers: int) -> Job:
    """a function that reads two documents, and writes both; serializable"""

    def make() -> Call:
        keys = {d.any_key()}
        while len(keys) < 2:
            keys.add(d.any_key())
        return transaction_call({key: d.document() for key in sorted(keys)})

    return busy(workers, make, 2)


@row()
def page(d: Data, workers: int) -> Job:
    """ten documents by prefix"""
    return busy(workers, lambda: page_call(d.any_key()[:-1]), 10)


@row(interfaces=LIBRARIES - {"http"})
def book(d: Data, workers: int) -> Job:
    """a function that reads those ten, and writes one; serializable"""

    def make() -> Call:
        key, document = d.any_key(), d.document()
        sql = serializable(select("work", under(key[:-1])), upsert("work", {key: document}))
        return call("book", *sql, prefix=key[:-1], key=key, doc=document)

    return busy(workers, make)


@row()
def queue(d: Data, workers: int) -> Job:
    """the first ten documents of a prefix, after all earlier ones were deleted; after a vacuum"""

    def fill() -> None:
        done = list(d.stored("work", d.documents(d.keys + 10, "job/")))[:-10]
        if isinstance(d.system, Build):
            d.system.http.delete_many(done)
        elif isinstance(d.system, Postgres):
            d.system.execute(f"DELETE FROM work WHERE key BETWEEN 'job/' AND '{done[-1]}'; VACUUM ANALYZE work")

    d.once("queue", fill)
    return busy(workers, lambda: page_call("job/"), 10)


@row()
def newest(d: Data, workers: int) -> Job:
    """the ten newest documents with one status, by an index on two fields"""
    tenant, _ = d.orders(d.keys)
    return busy(workers, lambda: newest_call(d, tenant), 10, tenant)


@row()
def indexed(d: Data, workers: int) -> Job:
    """a put that changes both of those fields"""
    tenant, orders = d.orders(d.keys, "rewritten")
    keys = list(orders)
    return busy(workers, lambda: put_call(d.random.choice(keys), d.document(), tenant), 1, tenant)


@row(interfaces=LIBRARIES - {"http"})
def gather(d: Data, workers: int) -> Job:
    """three gets, a page and a query at once, or in turn by a client that cannot; five statements"""
    tenant, orders = d.orders(d.keys)
    keys = list(orders)

    def make() -> Call:
        calls = [call("get", select(tenant, "WHERE key = $1", key), key=key) for key in d.random.sample(keys, 3)]
        prefix = d.random.choice(keys[:-10])[:-1]
        calls.append(call("list", select(tenant, under(prefix) + " ORDER BY key LIMIT 10"), prefix=prefix, limit=10))
        calls.append(newest_call(d, tenant))
        return call("gather", *(c["sql"][0] for c in calls), calls=[c["call"] for c in calls])

    return busy(workers, make, 10, tenant, 96)


# Reads of a small and of a large input.


def over_orders(d: Data, size: int, op: str, sql: str, result: int | Callable[[Document], bool], **more: object) -> Job:
    """Return a job that asks about all orders. The result is given, or is the number of those that pass a test."""
    tenant, orders = d.orders(size)
    found = result if isinstance(result, int) else d.once((sql, size), lambda: sum(map(result, orders.values())))
    return repeated(tenant, size, found, lambda: call(op, [sql.format(tenant)], prefix="order/", **more))


ALL = "SELECT key, doc FROM {}"
COUNT = "SELECT count(*) AS n FROM {}"
BY_INDEX = " ORDER BY doc->>'status', doc->>'placed'"
IS_OPEN = " WHERE doc->>'status' = 'open'"
OPEN = {"status": "open"}


def is_open(order: Document) -> bool:
    return bool(order["status"] == "open")


@row((100_000, 5_000_000))
def get(d: Data, size: int) -> Job:
    """one document of so many bytes"""
    return repeated("work", size / 1000, 1, lambda: get_call(d.fixed(1, size)[0]))


@row(BATCH, LIBRARIES)
def get_many(d: Data, size: int) -> Job:
    """random keys; = ANY"""
    tenant, orders = d.orders(10 * size)

    def make() -> Call:
        keys = d.random.sample(list(orders), size)
        return call("get_many", select(tenant, "WHERE key = ANY($1)", keys), keys=keys)

    return repeated(tenant, size, size, make)


@row(TABLE)
def list_(d: Data, size: int) -> Job:
    """all documents by prefix"""
    return over_orders(d, size, "list", ALL + " ORDER BY key", size)


@row((100, 8000))
def atomic(d: Data, size: int) -> Job:
    """the same at one moment"""
    return over_orders(d, size, "list", ALL + " ORDER BY key", size, atomic=True)


@row(TABLE)
def query(d: Data, size: int) -> Job:
    """all documents in the order of an index"""
    return over_orders(d, size, "query", ALL + BY_INDEX, size, order_by=["status", "placed"])


@row(TABLE)
def offset(d: Data, size: int) -> Job:
    """20 documents after a tenth of them, in that order"""
    sql = f"{ALL}{BY_INDEX} OFFSET {size // 10} LIMIT 20"
    result = min(20, size - size // 10)
    return over_orders(d, size, "query", sql, result, order_by=["status", "placed"], offset=size // 10, limit=20)


@row(TABLE)
def scan(d: Data, size: int) -> Job:
    """finds one document in a hundred without an index"""
    sql, where = ALL + " WHERE (doc->'cents')::int < 1000", {"cents": {"<": 1000}}
    return over_orders(d, size, "query", sql, lambda order: order["cents"] < 1000, where=where, scan=True)


@row(TABLE)
def sort(d: Data, size: int) -> Job:
    """the 20 dearest orders, without an index"""
    sql = ALL + " ORDER BY (doc->'cents')::int DESC LIMIT 20"
    return over_orders(d, size, "query", sql, min(20, size), order_by=["-cents"], limit=20, scan=True)


@row(TABLE)
def search(d: Data, size: int) -> Job:
    """a part of one field, or another whole field, ignoring case; ILIKE and lower"""
    word = d.words[5]
    sql = f"{ALL} WHERE doc->>'note' ILIKE '%{word}%' OR lower(doc->'address'->>'city') = '{word}'"
    either = [{"note[nocase]": {"contains": word}}, {"address.city[nocase]": word}]

    def matches(order: Document) -> bool:
        return word in order["note"].lower() or word == order["address"]["city"].lower()

    return over_orders(d, size, "query", sql, matches, any_of=either, scan=True)


@row(TABLE, LIBRARIES)
def page_total(d: Data, size: int) -> Job:
    """a page of 20 by an index, with their users, and the total up to 1,000; a join, and a count"""
    tenant, orders = d.orders(size, "joined")
    d.once((tenant, "users"), lambda: d.stored(tenant, {f"user/{name}": {"name": name} for name in d.words[:100]}))
    total = [f"SELECT count(*) AS n FROM (SELECT FROM {tenant}{IS_OPEN} LIMIT 1000) AS matches"]
    user = f"(SELECT doc FROM {tenant} WHERE key = 'user/' || (o.doc->>'user'))"
    joined = [f"SELECT key, doc, {user} FROM {tenant} AS o{IS_OPEN} ORDER BY doc->>'placed' LIMIT 20"]
    options = {"order_by": ["placed"], "limit": 20, "count_up_to": 1000, "include": {"by": ["user/", "user"]}}
    one = call("page", joined, total, prefix="order/", where=OPEN, **options)
    return repeated(tenant, 1, min(sum(map(is_open, orders.values())), 1000), lambda: one)


@row(TABLE)
def count(d: Data, size: int) -> Job:
    """counts all documents"""
    return over_orders(d, size, "count", COUNT, size)


@row(TABLE)
def count_where(d: Data, size: int) -> Job:
    """counts a quarter of them, by an index"""
    return over_orders(d, size, "count", COUNT + IS_OPEN, is_open, where=OPEN)


@row(TABLE)
def count_filter(d: Data, size: int) -> Job:
    """the same with a second condition, on a field that the index lacks"""
    sql, where = COUNT + IS_OPEN + " AND (doc->'cents')::int >= 50000", OPEN | {"cents": {">=": 50_000}}
    return over_orders(d, size, "count", sql, lambda order: is_open(order) and order["cents"] >= 50_000, where=where)


@row(TABLE)
def count_by(d: Data, size: int) -> Job:
    """counts for each value of the index's first field"""
    return over_orders(d, size, "count_by", COUNT + " GROUP BY doc->>'status'", size, by=["status"])


@row(TABLE)
def aggregate(d: Data, size: int) -> Job:
    """the same with a sum and a maximum"""
    sql = "SELECT count(*) AS n, sum((doc->'cents')::numeric), max(doc->>'placed') FROM {} GROUP BY doc->>'status'"
    return over_orders(d, size, "aggregate", sql, size, by=["status"], sum=["cents"], max=["placed"])


@row(TABLE)
def mirror(d: Data, size: int) -> Job:
    """a new watch, until it has all documents; one SELECT"""
    tenant, _ = d.orders(size, "watched")  # A watch makes later writes of its tenant dearer.
    return repeated(tenant, size, size, lambda: call("watch", select(tenant), prefix="order/", changes=size))


@row(BATCH, LIBRARIES)
def watch(d: Data, size: int) -> Job:
    """a watch resumes after so many changes; one SELECT"""
    tenant, prefix = d.tenant("watched"), f"changed/{size}/"

    def change() -> str:
        token = d.system.http.resume_token(tenant, prefix) if isinstance(d.system, Build) else ""
        d.stored(tenant, d.documents(size, prefix))
        return token

    one = call("watch", select(tenant, under(prefix)), prefix=prefix, changes=size, token=d.once(prefix, change))
    return repeated(tenant, size, size, lambda: one)


# Writes.


@row((100_000, 5_000_000))
def put(d: Data, size: int) -> Job:
    """one document of so many bytes"""
    one = d.once(("put", size), lambda: put_call(f"put/{size}", d.document(size)))
    return repeated(d.tenant("work"), size / 1000, 1, lambda: one)


@row((1000, 100_000))
def patch(d: Data, size: int) -> Job:
    """adds to one field of such a document"""
    return repeated("work", size / 1000, 1, lambda: patch_call(d.fixed(1, size)[0]))


@row((100, 1000), LIBRARIES)
def transaction(d: Data, size: int) -> Job:
    """reads so many documents, and writes them all; serializable"""
    return repeated("work", size, size, lambda: transaction_call({key: d.document() for key in d.fixed(size, 404)}))


def put_many_job(d: Data, tenant: str, size: int) -> Job:
    def make() -> Call:
        documents = d.documents(size)
        return call("put_many", upsert(tenant, documents), docs=documents)

    return repeated(tenant, size, size, make)


@row(BATCH, LIBRARIES)
def put_many(d: Data, size: int) -> Job:
    """new documents; one upsert"""
    return put_many_job(d, d.tenant("work"), size)


@row((1, 1000), LIBRARIES)
def unique(d: Data, size: int) -> Job:
    """the same under a unique index"""
    d.once("unique", lambda: d.system.index(d.tenant("members"), "new/", ["email"], unique=True))
    return put_many_job(d, "members", size)


@row(BATCH)
def delete_many(d: Data, size: int) -> Job:
    """by their keys"""

    def make() -> Call:
        keys = list(d.stored("work", d.documents(size)))
        return call("delete_many", ["DELETE FROM work WHERE key = ANY($1)", keys], keys=keys)

    return repeated("work", size, size, make)


@row(BATCH)
def delete_range(d: Data, size: int) -> Job:
    """by their prefix"""

    def make() -> Call:
        prefix = next(iter(d.stored("work", d.documents(size))))[:-8]
        return call("delete_range", [f"DELETE FROM work {under(prefix)}"], prefix=prefix)

    return repeated("work", size, size, make)


@row(TABLE)
def next_job(d: Data, size: int) -> Job:
    """patch_where takes the first document by an index, and moves it to the end; SKIP LOCKED"""
    tenant, _ = d.orders(size, "changed", "cents")
    first = f"SELECT key FROM {tenant}{IS_OPEN} ORDER BY (doc->'cents')::int LIMIT 1 FOR UPDATE SKIP LOCKED"
    sql = [f"{adding(tenant, 'cents', 100_000)} WHERE key = ({first}) RETURNING key, doc"]
    options = {"order_by": ["cents"], "limit": 1, "add": {"cents": 100_000}, "returning": True}
    return repeated(tenant, 1, 1, lambda: call("patch_where", sql, prefix="order/", where=OPEN, **options))


@row(TABLE)
def patch_where(d: Data, size: int) -> Job:
    """sets a field in a quarter of the documents, by an index"""
    tenant, orders = d.orders(size, "changed", "cents")
    found = sum(map(is_open, orders.values()))

    def make() -> Call:
        views = next(d.serial)
        sql = f"UPDATE {tenant} SET doc = jsonb_set(doc, '{{views}}', '{views}')" + IS_OPEN
        return call("patch_where", [sql], prefix="order/", where=OPEN, set={"views": views})

    return repeated(tenant, max(found, 1), found, make)


@row(TABLE)
def delete_where(d: Data, size: int) -> Job:
    """deletes a quarter as many further documents, by an index"""
    tenant, _ = d.orders(size, "changed", "cents")
    found = max(size // 4, 1)

    def make() -> Call:
        status = f"gone{next(d.serial)}"
        d.stored(tenant, {k: doc | {"status": status} for k, doc in d.documents(found, f"order/{status}-").items()})
        sql = [f"DELETE FROM {tenant} WHERE doc->>'status' = $1", status]
        return call("delete_where", sql, prefix="order/", where={"status": status})

    return repeated(tenant, found, found, make)


@row((1,))
def tenant(d: Data, _: int) -> Job:
    """creates and deletes an empty tenant; a table"""
    name = f"t{next(d.serial)}"
    sql = [f"CREATE TABLE {name} (key text PRIMARY KEY, doc jsonb)"], [f"DROP TABLE {name}"]
    return Job(d.tenant("work"), [[call("tenant", *sql, name=name)]], 0, 1)


# Commands. They run in the system's folder.


def commands(tenant: str, size: int, ours: str, *theirs: str) -> Job:
    return Job(tenant, [[{"call": {"op": "run", "words": ours.split()}, "sql": {"run": theirs}}]], 0, size)


@row(TABLE, {"cli"})
def load(d: Data, size: int) -> Job:
    """into an empty tenant; \\copy"""

    def write() -> None:
        documents = d.documents(size, "order/")
        lines = "".join(compact({"key": key, "value": compact(doc)}) + "\n" for key, doc in documents.items())
        (d.system.folder / file).write_text(Postgres.rows(documents) if isinstance(d.system, Postgres) else lines)

    file, tenant = f"{size}.lines", d.tenant()
    d.once(file, write)
    return commands(tenant, size, f"load {file} -tenant {tenant}", "psql", "-Xc", f"\\copy {tenant} from {file}")


@row(TABLE, {"cli"})
def index(d: Data, size: int) -> Job:
    """builds an index on two fields"""
    tenant = d.tenant()
    d.stored(tenant, d.once(("unindexed", size), lambda: d.documents(size, "order/")))
    sql = Postgres.create_index(tenant, ["status", "placed"])
    return commands(tenant, size, f"index create -tenants {tenant} order/ status placed", "psql", "-Xc", sql)


@row(TABLE, {"cli"})
def dump(d: Data, size: int) -> Job:
    """\\copy"""
    tenant, file = d.orders(size)[0], f"{next(d.serial)}.dump"
    return commands(tenant, size, f"dump -tenant {tenant} -o {file}", "psql", "-Xc", f"\\copy {tenant} to {file}")


def backup_job(d: Data, size: int, file: str) -> Job:
    tenant, _ = d.orders(size)
    theirs = f"pg_dump -Fc -Z1 -t {tenant} -f {file}"
    return commands(tenant, size, f"backup -tenant {tenant} -out {file}", *theirs.split())


@row(TABLE, {"cli"})
def backup(d: Data, size: int) -> Job:
    """pg_dump"""
    return backup_job(d, size, f"{next(d.serial)}.backup")


@row(TABLE, {"cli"})
def restore(d: Data, size: int) -> Job:
    """into a new tenant with the index; pg_restore"""
    tenant, file, copy = d.orders(size)[0], f"restored{size}", f"t{next(d.serial)}"
    d.once(file, lambda: d.system.ask(d.system.client_for("cli"), backup_job(d, size, file)))
    if isinstance(d.system, Postgres):
        d.system.execute(f"CREATE DATABASE {copy}")
    else:
        d.system.index(copy, "order/", ["status", "placed"])
    return commands(tenant, size, f"restore -tenant {tenant} -into {copy} {file}", "pg_restore", "-d", copy, file)
