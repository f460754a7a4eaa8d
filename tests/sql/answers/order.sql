-- The order of the steps of a query, and the order of rows that they keep.

-- Set-returning functions.
SELECT DISTINCT ON (k) k, unnest(ARRAY['a', 'b']) FROM (VALUES (1), (1)) t(k) ORDER BY k;
SELECT DISTINCT ON (k) k, unnest(ARRAY['a', 'b']) FROM (VALUES (1), (1)) t(k);
SELECT DISTINCT ON (k) k, unnest(ARRAY['a', 'b']), generate_series(1, 3) FROM (VALUES (1), (2)) t(k) ORDER BY k, 3 DESC;
SELECT DISTINCT ON (k) k, unnest(ARRAY[1, 2]) FROM (VALUES (2), (1), (2)) t(k) GROUP BY k ORDER BY k;
SELECT k, unnest(ARRAY['a', 'b', 'c']) FROM (VALUES (2), (1)) t(k) ORDER BY k LIMIT 4;
SELECT k, generate_series(1, 30) FROM (VALUES (2), (1)) t(k) ORDER BY k OFFSET 25 LIMIT 10;
SELECT count(DISTINCT r) FROM (SELECT random() r, generate_series(1, 5) ORDER BY 1) t;
SELECT count(DISTINCT r) FROM (SELECT k, random() r, generate_series(1, 5) FROM (VALUES (1)) v(k) ORDER BY k) t;

-- The order of a subquery.
SELECT k, (SELECT count(*) FROM (VALUES (1)) u(j) WHERE j = k)
  FROM (SELECT * FROM (VALUES (1), (2), (3)) v(k) ORDER BY k DESC) t LIMIT 1;
SELECT array_agg(k) FROM (SELECT * FROM generate_series(1, 5) k ORDER BY k DESC) t
 WHERE k = 3 OR NOT EXISTS (SELECT FROM (VALUES (1), (3)) u(j) WHERE j = k);
WITH t AS (SELECT * FROM generate_series(1, 5) k ORDER BY k DESC)
SELECT array_agg(k + (SELECT count(*) FROM (VALUES (1), (3)) u(j) WHERE j = k)) FROM t;
SELECT DISTINCT ON (m) m, k FROM (SELECT k % 3 m, k FROM generate_series(1, 600) k ORDER BY 1, 2 DESC) t ORDER BY m;

-- The order of a subquery across a join.
SELECT k, j FROM (SELECT * FROM generate_series(1, 5) k ORDER BY k DESC) t LEFT JOIN (VALUES (1), (3)) u(j) ON j = k LIMIT 2;
SELECT k, j FROM (VALUES (1), (3), (3)) u(j) RIGHT JOIN (SELECT * FROM generate_series(1, 5) k ORDER BY -k) t ON j = k LIMIT 2;
WITH t AS (SELECT * FROM generate_series(1, 5) k ORDER BY k DESC)
SELECT array_agg(k) FROM t LEFT JOIN (VALUES (1), (3)) u(j) ON j = k LEFT JOIN (VALUES (2), (4)) v(i) ON i = k;
SELECT k, row_number() OVER () FROM (SELECT * FROM generate_series(1, 5) k ORDER BY k DESC) t
  LEFT JOIN (VALUES (1), (3)) u(j) ON j > k WHERE k > 1 ORDER BY k;
SELECT position, n FROM (SELECT * FROM events ORDER BY position DESC) e
  LEFT JOIN (VALUES ('Noted', 1), ('OrderPlaced', 2)) u(type, n) USING (type) LIMIT 20;

-- Windows.
SELECT k, row_number() OVER (), rank() OVER (ORDER BY k) FROM (VALUES (3), (1), (2)) t(k);
SELECT k, row_number() OVER (PARTITION BY k % 2), rank() OVER (PARTITION BY k % 2 ORDER BY k)
  FROM (VALUES (5), (4), (3), (2), (1)) t(k);

-- Clauses around brackets.
(SELECT k FROM (VALUES (1), (2), (3)) t(k) LIMIT 2) ORDER BY k DESC;
(SELECT k FROM generate_series(1, 5) k ORDER BY k LIMIT 3) OFFSET 1;

-- A condition that distinguishes equal keys applies before they are grouped...
SELECT * FROM (SELECT DISTINCT ON (n) n, k FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k) ORDER BY n, k DESC) x WHERE n::text = '1.0';
SELECT * FROM (SELECT DISTINCT n FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k)) x WHERE n::text = '1.00';
SELECT n, count(*) FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k) GROUP BY n HAVING n::text = '1.00';
SELECT * FROM (SELECT n, count(*) OVER (PARTITION BY n) FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k)) x WHERE n::text = '1.00';
SELECT * FROM (SELECT 1.0 UNION SELECT 1.00) x(n) WHERE n::text = '1.00';
SELECT * FROM (SELECT 1.0 INTERSECT SELECT 1.00) x(n) WHERE n::text = '1.0';
-- ...but not in these.
SELECT * FROM (SELECT 1.0 EXCEPT SELECT 1.00) x(n) WHERE n::text = '1.0';
SELECT n, count(*) FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k) GROUP BY ROLLUP (n) HAVING n::text = '1.0';
WITH x AS MATERIALIZED (SELECT DISTINCT n FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k)) SELECT * FROM x WHERE n::text = '1.00';
SELECT * FROM (SELECT n, count(*) OVER (PARTITION BY n), sum(k) OVER () FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k)) x WHERE n::text = '1.00';
SELECT * FROM (SELECT DISTINCT ON (n) n, k FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k) ORDER BY n, k DESC) x WHERE k = 1;
SELECT * FROM (SELECT n::text s, count(*) OVER (PARTITION BY n) FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k)) x WHERE s = '1.00';
SELECT * FROM (SELECT DISTINCT n, count(*) OVER () FROM (VALUES (1.0, 1), (1.00, 2), (1.00, 3)) t(n, k)) x WHERE n::text = '1.00';
