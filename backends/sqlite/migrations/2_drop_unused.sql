-- Removes what only releases up to 0.3.0 use.
DROP TABLE IF EXISTS hints;
UPDATE backlogs SET hints = 0, size = 0;
