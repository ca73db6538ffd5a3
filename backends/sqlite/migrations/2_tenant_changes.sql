-- The last 1000 changes of tenant records, and the one before them, in the order of their commits.
CREATE TABLE IF NOT EXISTS tenant_changes (
    number INTEGER PRIMARY KEY,
    nonce  INTEGER NOT NULL DEFAULT (random()), -- a database that goes back uses a number again
    id     TEXT    NOT NULL -- empty if any record may have changed
) STRICT;

INSERT INTO tenant_changes (id) VALUES ('');

CREATE TRIGGER IF NOT EXISTS trim_tenant_changes AFTER INSERT ON tenant_changes
    BEGIN DELETE FROM tenant_changes WHERE number < NEW.number - 1000; END;

CREATE TRIGGER IF NOT EXISTS log_inserted_tenants AFTER INSERT ON tenants
    BEGIN INSERT INTO tenant_changes (id) VALUES (NEW.id); END;
CREATE TRIGGER IF NOT EXISTS log_updated_tenants AFTER UPDATE ON tenants
    BEGIN INSERT INTO tenant_changes (id) SELECT OLD.id UNION SELECT NEW.id; END;
CREATE TRIGGER IF NOT EXISTS log_deleted_tenants AFTER DELETE ON tenants
    BEGIN INSERT INTO tenant_changes (id) VALUES (OLD.id); END;

CREATE TRIGGER IF NOT EXISTS log_inserted_tenant_generations AFTER INSERT ON tenant_generations
    BEGIN INSERT INTO tenant_changes (id) VALUES (NEW.id); END;
CREATE TRIGGER IF NOT EXISTS log_updated_tenant_generations AFTER UPDATE ON tenant_generations
    BEGIN INSERT INTO tenant_changes (id) SELECT OLD.id UNION SELECT NEW.id; END;
CREATE TRIGGER IF NOT EXISTS log_deleted_tenant_generations AFTER DELETE ON tenant_generations
    BEGIN INSERT INTO tenant_changes (id) VALUES (OLD.id); END;
