-- Policies that hide rows from the role app: in a table, behind a view, and in a partitioned table.
ALTER TABLE tickets ENABLE ROW LEVEL SECURITY;
CREATE POLICY positive ON tickets USING (id > 0);

CREATE VIEW visible AS SELECT * FROM tickets;
GRANT CREATE ON SCHEMA public TO app;
ALTER VIEW visible OWNER TO app;

CREATE TABLE parted (LIKE tickets) PARTITION BY LIST (customer_id);
CREATE TABLE part PARTITION OF parted DEFAULT;
INSERT INTO parted SELECT * FROM tickets;
ALTER TABLE parted ENABLE ROW LEVEL SECURITY;
CREATE POLICY positive ON parted USING (id > 0);
