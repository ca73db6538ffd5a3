-- What restores and undos keep in a tenant's record: coord.TenantState as JSON, or empty.

-- Changes of tenants lock the topology first, and reads of tenants lock it last. So waiting for either table while
-- holding the other could deadlock. The statement's timeout ends the loop.
DO $lock$ BEGIN
    LOOP
        BEGIN
            LOCK TABLE topology;
            LOCK TABLE tenants NOWAIT;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            PERFORM pg_catalog.pg_sleep(0.02);
        END;
    END LOOP;
END $lock$;

ALTER TABLE tenants ADD COLUMN state TEXT NOT NULL DEFAULT '';
