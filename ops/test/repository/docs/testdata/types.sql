-- A table with the types that import.md converts or warns of, also in domains and arrays.
CREATE EXTENSION citext;
CREATE TYPE level AS ENUM ('low', 'normal', 'high');
CREATE DOMAIN amount AS money NOT NULL;
CREATE DOMAIN fee AS amount;
CREATE DOMAIN amounts AS money[];
CREATE DOMAIN grade AS level;

CREATE TABLE things (
  customer_id int, id int,
  -- These need no warning.
  price money, prices money[], fee fee, fees fee[], bills amounts, code char(5), codes char(5)[],
  ratio float8, total numeric, done bool, title varchar(9), due timestamptz,
  -- These get a warning for their type.
  priority level, grades grade[], wait interval, day date, created timestamp, email citext, token uuid, digest bytea,
  host inet, ledgers amounts[],
  -- These get a warning for a value.
  score numeric, weights float4[], expires timestamptz, grid int[]
) PARTITION BY LIST (id);
CREATE TABLE first_things PARTITION OF things FOR VALUES IN (1);
CREATE TABLE other_things PARTITION OF things DEFAULT;
CREATE VIEW all_things AS SELECT * FROM things;

INSERT INTO things VALUES (
  1, 1,
  1234.5, '{1234.5}', 1234.5, '{1234.5}', '{1234.5}', 'ab', '{ab}',
  0.30000000000000004, 1, true, 'NaN', '2026-05-01 00:00:00.123456+00',
  'high', '{high}', '10 days', '2026-05-01', '2026-05-01 09:00', 'Ada@Example.com',
  'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11', '\x00ff',
  '127.0.0.1', '{"{1}"}',
  1, '{1}', '2026-05-01 00:00:00+00', '{{1,2},{3,4}}'
), (
  1, 2,
  9, '{9}', 9, '{9}', '{9}', 'cd', '{cd}',
  0.3, 2, false, '', NULL,
  'low', '{low}', '9 days', '2026-05-02', NULL, 'bob@example.com',
  NULL, NULL,
  NULL, NULL,
  'NaN', '{-Infinity}', 'infinity', '{5}'
);
