-- The migrations that were applied, with the cluster version that a build must support.
CREATE TABLE pairdb_migrations (
    number          INTEGER PRIMARY KEY,
    cluster_version INTEGER NOT NULL
);

-- One row: a name for this store, whatever address leads to it.
CREATE TABLE pairdb_schema (
    one   INTEGER PRIMARY KEY CHECK (one = 1),
    store TEXT    NOT NULL
);

INSERT INTO pairdb_schema (one, store) VALUES (1, gen_random_uuid()::text);

-- Texts are compared byte by byte, whatever the database's collation.
CREATE TABLE tenants (
    id                    TEXT COLLATE "C" PRIMARY KEY,
    replication_factor    INTEGER NOT NULL CHECK (replication_factor >= 1),
    created_at            BIGINT  NOT NULL, -- Unix seconds
    updated_at            BIGINT  NOT NULL, -- Unix seconds
    operations_per_second BIGINT  NOT NULL DEFAULT 0, -- limits: 0 is the configuration's, -1 none
    bytes_per_second      BIGINT  NOT NULL DEFAULT 0,
    concurrency           BIGINT  NOT NULL DEFAULT 0,
    stored_bytes          BIGINT  NOT NULL DEFAULT 0,
    keyspace              TEXT COLLATE "C" NOT NULL,
    since                 BIGINT  NOT NULL CHECK (since >= 0) -- epoch of the replication factor
);

CREATE INDEX tenants_by_replication_factor ON tenants (replication_factor);

-- How many tenants of an id were deleted. Rows are never removed, so that no
-- keyspace is used twice.
CREATE TABLE tenant_generations (
    id         TEXT COLLATE "C" PRIMARY KEY,
    generation BIGINT NOT NULL CHECK (generation >= 1)
);

-- Keyspaces of deleted tenants whose keys are still to be removed.
CREATE TABLE deleted_keyspaces (
    keyspace TEXT COLLATE "C" PRIMARY KEY
);

-- One row: the topology in coord's encoded form, empty before the first one.
-- Transactions that create a tenant lock it FOR SHARE, those that delete one or
-- change the topology FOR UPDATE.
CREATE TABLE topology (
    one      INTEGER PRIMARY KEY CHECK (one = 1),
    version  BIGINT  NOT NULL CHECK (version >= 0),
    epoch    BIGINT  NOT NULL CHECK (epoch >= 0),
    document BYTEA   NOT NULL CHECK ((version = 0) = (octet_length(document) = 0))
);

INSERT INTO topology (one, version, epoch, document) VALUES (1, 0, 0, '');

CREATE TABLE checkpoints (
    name TEXT COLLATE "C" PRIMARY KEY,
    data BYTEA NOT NULL
);

-- The last holder of each node id. An advisory lock holds the id.
CREATE TABLE identities (
    node_id     TEXT COLLATE "C" PRIMARY KEY,
    incarnation BIGINT      NOT NULL CHECK (incarnation >= 1),
    process     INTEGER     NOT NULL,
    host        TEXT        NOT NULL,
    since       TIMESTAMPTZ NOT NULL
);

CREATE TABLE leases (
    name   TEXT COLLATE "C" PRIMARY KEY,
    holder TEXT COLLATE "C" NOT NULL,
    ends   TIMESTAMPTZ      NOT NULL
);

-- Running coordinators, as they describe themselves. They renew their rows.
CREATE TABLE coordinators (
    node_id                TEXT COLLATE "C" PRIMARY KEY,
    incarnation            BIGINT NOT NULL,
    version                TEXT NOT NULL, -- of the software
    started_at             BIGINT NOT NULL, -- Unix seconds
    grpc_address           TEXT NOT NULL,
    ops_address            TEXT NOT NULL,
    oldest_cluster_version BIGINT NOT NULL, -- that its build supports
    newest_cluster_version BIGINT NOT NULL,
    ends                   BIGINT NOT NULL -- Unix nanoseconds; the coordinator has died if it has passed
);

-- Versions that storage nodes have missed, at most one for each node and key.
CREATE TABLE hints (
    node        TEXT COLLATE "C" NOT NULL,
    token       BIGINT           NOT NULL, -- with its highest bit flipped, so that signed order is the order of tokens
    keyspace    TEXT COLLATE "C" NOT NULL,
    key         TEXT COLLATE "C" NOT NULL,
    coordinator TEXT COLLATE "C" NOT NULL, -- that stored the hint
    stored      BIGINT           NOT NULL, -- Unix nanoseconds, by the database's clock
    since       BIGINT           NOT NULL, -- Unix nanoseconds
    committed   BIGINT           NOT NULL, -- 1 if a quorum has accepted the version, else 0
    size        BIGINT           NOT NULL, -- as counted by coord.Hint.Size
    head        BYTEA            NOT NULL, -- of the version, in coord's binary form
    value       BYTEA            NOT NULL,
    PRIMARY KEY (node, token, keyspace, key)
);

CREATE INDEX hints_by_age ON hints (node, since);

-- The hint backlog of each node: the number and size of its hints, changed in the same
-- transactions, and a bit for each range of which hints were lost. A node that
-- has no backlog has no row.
CREATE TABLE backlogs (
    node   TEXT COLLATE "C" PRIMARY KEY,
    hints  BIGINT NOT NULL CHECK (hints >= 0),
    size   BIGINT NOT NULL CHECK (size >= 0),
    ranges BYTEA  NOT NULL CHECK (octet_length(ranges) = 512)
);

-- Idempotency records. A record whose end has passed is treated as absent.
CREATE TABLE idempotency_records (
    id          BYTEA       PRIMARY KEY, -- hash of tenant, key and idempotency key
    state       SMALLINT    NOT NULL,    -- 1 reserved, 2 assigned, 3 done
    level       SMALLINT    NOT NULL,    -- of done: 1 one, 2 quorum, 3 all; otherwise 0
    fingerprint BYTEA       NOT NULL,
    attempt     BYTEA       NOT NULL,
    version     BYTEA,                   -- timestamp and writer of the assigned version
    assigned    BYTEA,                   -- the version's head, in coord's binary form, and the response
    ends        TIMESTAMPTZ NOT NULL
);

CREATE INDEX idempotency_records_by_end ON idempotency_records (ends);

-- Committed changes, including those made by hand, are announced on a channel
-- named for the schema.
CREATE FUNCTION announce_tenant() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_catalog.pg_notify(
        'pairdb_' || (SELECT relnamespace::text FROM pg_catalog.pg_class WHERE oid = TG_RELID),
        'tenant:' || coalesce(NEW.id, OLD.id));
    RETURN NULL;
END $$;

CREATE FUNCTION announce_topology() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_catalog.pg_notify(
        'pairdb_' || (SELECT relnamespace::text FROM pg_catalog.pg_class WHERE oid = TG_RELID),
        'topology');
    RETURN NULL;
END $$;

CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON tenants
    FOR EACH ROW EXECUTE FUNCTION announce_tenant();
CREATE TRIGGER announce AFTER UPDATE ON topology
    FOR EACH STATEMENT EXECUTE FUNCTION announce_topology();
