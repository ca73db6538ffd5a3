-- Marks the file as PairDB metadata ("PRDB").
PRAGMA application_id = 1347568706;

-- The migrations that were applied, with the cluster version that a build must support.
CREATE TABLE pairdb_migrations (
    number          INTEGER PRIMARY KEY,
    cluster_version INTEGER NOT NULL
) STRICT;

-- SQLite compares TEXT byte by byte.
CREATE TABLE tenants (
    id                    TEXT    PRIMARY KEY,
    replication_factor    INTEGER NOT NULL CHECK (replication_factor >= 1),
    created_at            INTEGER NOT NULL, -- Unix seconds
    updated_at            INTEGER NOT NULL, -- Unix seconds
    operations_per_second INTEGER NOT NULL DEFAULT 0, -- limits: 0 is the configuration's, -1 none
    bytes_per_second      INTEGER NOT NULL DEFAULT 0,
    concurrency           INTEGER NOT NULL DEFAULT 0,
    stored_bytes          INTEGER NOT NULL DEFAULT 0,
    keyspace              TEXT    NOT NULL,
    since                 INTEGER NOT NULL CHECK (since >= 0) -- epoch of the replication factor
) STRICT, WITHOUT ROWID;

CREATE INDEX tenants_by_replication_factor ON tenants (replication_factor);

-- How many tenants of an id were deleted. Rows are never removed, so that no
-- keyspace is used twice.
CREATE TABLE tenant_generations (
    id         TEXT    PRIMARY KEY,
    generation INTEGER NOT NULL CHECK (generation >= 1)
) STRICT, WITHOUT ROWID;

-- Keyspaces of deleted tenants whose keys are still to be removed.
CREATE TABLE deleted_keyspaces (
    keyspace TEXT PRIMARY KEY
) STRICT, WITHOUT ROWID;

-- One row: the topology in coord's encoded form, empty before the first one.
CREATE TABLE topology (
    one      INTEGER PRIMARY KEY CHECK (one = 1),
    version  INTEGER NOT NULL CHECK (version >= 0),
    epoch    INTEGER NOT NULL CHECK (epoch >= 0),
    document BLOB    NOT NULL CHECK ((version = 0) = (length(document) = 0))
) STRICT;

INSERT INTO topology (one, version, epoch, document) VALUES (1, 0, 0, x'');

CREATE TABLE checkpoints (
    name TEXT PRIMARY KEY,
    data BLOB NOT NULL
) STRICT;

CREATE TABLE identities (
    node_id     TEXT    PRIMARY KEY,
    incarnation INTEGER NOT NULL CHECK (incarnation >= 1)
) STRICT, WITHOUT ROWID;

-- Running coordinators, as they describe themselves. They renew their rows.
CREATE TABLE coordinators (
    node_id                TEXT PRIMARY KEY,
    incarnation            INTEGER NOT NULL,
    version                TEXT NOT NULL, -- of the software
    started_at             INTEGER NOT NULL, -- Unix seconds
    grpc_address           TEXT NOT NULL,
    ops_address            TEXT NOT NULL,
    oldest_cluster_version INTEGER NOT NULL, -- that its build supports
    newest_cluster_version INTEGER NOT NULL,
    ends                   INTEGER NOT NULL -- Unix nanoseconds; the coordinator has died if it has passed
) STRICT, WITHOUT ROWID;

-- Versions that storage nodes have missed, at most one for each node and key.
CREATE TABLE hints (
    node        TEXT    NOT NULL,
    token       INTEGER NOT NULL, -- with its highest bit flipped, so that signed order is the order of tokens
    keyspace    TEXT    NOT NULL,
    key         TEXT    NOT NULL,
    coordinator TEXT    NOT NULL, -- that stored the hint
    stored      INTEGER NOT NULL, -- Unix nanoseconds
    since       INTEGER NOT NULL, -- Unix nanoseconds
    committed   INTEGER NOT NULL, -- 1 if a quorum has accepted the version, else 0
    size        INTEGER NOT NULL, -- as counted by coord.Hint.Size
    head        BLOB    NOT NULL, -- of the version, in coord's binary form
    value       BLOB    NOT NULL,
    PRIMARY KEY (node, token, keyspace, key)
) STRICT;

CREATE INDEX hints_by_age ON hints (node, since);

-- The hint backlog of each node: the number and size of its hints, changed in the same
-- transactions, and a bit for each range of which hints were lost. A node that
-- has no backlog has no row.
CREATE TABLE backlogs (
    node   TEXT    PRIMARY KEY,
    hints  INTEGER NOT NULL CHECK (hints >= 0),
    size   INTEGER NOT NULL CHECK (size >= 0),
    ranges BLOB    NOT NULL CHECK (length(ranges) = 512)
) STRICT, WITHOUT ROWID;
