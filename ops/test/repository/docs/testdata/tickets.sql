-- The table of import.md, with values that are easily damaged. The customers' rows are mixed.
CREATE TABLE tickets (
  customer_id int, id bigint, status text, due timestamptz,
  price numeric, body text, extra json, tags text[], created timestamp
);
INSERT INTO tickets (customer_id, id, status, due) VALUES
  (7, 16, 'open', '2026-05-01 11:00:00.123456+02'),
  (8, 16, NULL, NULL),
  (7, 17, 'open', '2026-05-01 10:00:00.000001+00');
INSERT INTO tickets VALUES (
  8, 9223372036854775807, '', '2026-05-01 00:00:00+00',
  12345678901234567890.123456789012345678900, E'C:\\new\\\\table \\N "a"\n\\.\r\n\tgrüß 日本 😀 \uFFFF\\',
  E'{"n":\n9007199254740993}', ARRAY['a\b', NULL], '2026-04-30 23:59:59.5'
);
INSERT INTO tickets (customer_id, id, status) SELECT 7, n, 'closed' FROM generate_series(1001, 2198) n;
INSERT INTO tickets (customer_id, id, price) VALUES (8, -1, 0.10);

-- These settings of a server must not change the values.
ALTER ROLE CURRENT_USER SET timezone = 'Asia/Kolkata';
ALTER ROLE CURRENT_USER SET client_encoding = 'LATIN1';
ALTER ROLE CURRENT_USER SET datestyle = 'German';
ALTER ROLE CURRENT_USER SET extra_float_digits = 0;
ALTER ROLE CURRENT_USER SET intervalstyle = 'iso_8601';
ALTER ROLE CURRENT_USER SET bytea_output = 'escape';
