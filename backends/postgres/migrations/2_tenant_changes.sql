-- The last 1000 changes of tenant records, and the one before them, in the order of their commits.
-- A restore of an older dump may have left the table and the function behind.
DROP FUNCTION IF EXISTS log_tenant_change() CASCADE;
DROP TABLE IF EXISTS tenant_changes;

CREATE TABLE tenant_changes (
    number BIGINT PRIMARY KEY,
    nonce  BIGINT NOT NULL DEFAULT (random() * 9e18)::bigint, -- a database that goes back uses a number again
    id     TEXT COLLATE "C" NOT NULL -- empty if any record may have changed
);

INSERT INTO tenant_changes (number, id) VALUES (1, '');

-- The settings last until the function returns. A plan that was made for a short log must not scan a long one.
CREATE FUNCTION log_tenant_change() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog SET enable_seqscan = off AS $$
DECLARE
    added BIGINT;
BEGIN
    PERFORM set_config('search_path', quote_ident(TG_TABLE_SCHEMA), true);
    PERFORM pg_advisory_xact_lock('tenant_changes'::regclass::oid::bigint);
    INSERT INTO tenant_changes (number, id) VALUES (
        coalesce((SELECT number FROM tenant_changes ORDER BY number DESC LIMIT 1), 0) + 1,
        CASE WHEN NEW.id <> OLD.id THEN '' ELSE coalesce(NEW.id, OLD.id, '') END
    ) RETURNING number INTO added;
    DELETE FROM tenant_changes WHERE number = added - 1001;
    RETURN NULL;
END $$;

-- These triggers run at the commit. So the log's lock is a transaction's last, and causes no deadlock.
CREATE CONSTRAINT TRIGGER log_change AFTER INSERT OR UPDATE OR DELETE ON tenants
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION log_tenant_change();
CREATE CONSTRAINT TRIGGER log_change AFTER INSERT OR UPDATE OR DELETE ON tenant_generations
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION log_tenant_change();

CREATE TRIGGER log_truncation AFTER TRUNCATE ON tenants EXECUTE FUNCTION log_tenant_change();
CREATE TRIGGER log_truncation AFTER TRUNCATE ON tenant_generations EXECUTE FUNCTION log_tenant_change();
