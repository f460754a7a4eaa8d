-- LATERAL
SELECT f.partition, e.* FROM flights f, LATERAL (SELECT revision, data FROM events WHERE stream = f.partition ORDER BY position DESC LIMIT 1) e;
SELECT s.stream, e.revision FROM streams s LEFT JOIN LATERAL (SELECT * FROM events WHERE stream = s.stream ORDER BY revision LIMIT 2 OFFSET 3) e ON e.type <> 'OrderShipped';
SELECT * FROM (VALUES (1), (2), (NULL), (2)) t(a) CROSS JOIN LATERAL (SELECT a + 1 AS b, a) u JOIN LATERAL (SELECT b * t.a AS c) v ON c > 2;
SELECT * FROM (VALUES (1), (0), (3)) t(a), LATERAL (SELECT * FROM generate_series(1, 9) g ORDER BY g DESC LIMIT a OFFSET a - a) u;
SELECT * FROM (VALUES (1), (2)) t(a), LATERAL (SELECT a UNION SELECT 2 UNION ALL VALUES (a), (NULL::int)) u;
SELECT * FROM (VALUES (1), (3)) t(a), (VALUES (1), (2)) u(b) LEFT JOIN LATERAL (SELECT a + b WHERE a > b) v ON true;
SELECT * FROM (VALUES (1), (3)) t(a) LEFT JOIN generate_series(1, a) g ON g > 1;
SELECT * FROM (VALUES (1), (3)) t(a), generate_series(1, (SELECT max(b) FROM (VALUES (1), (2)) u(b) WHERE b <= a)) g;
SELECT * FROM (VALUES (1.0), (1.00), (1.0)) t(a), LATERAL (SELECT a::text) u;
SELECT count(*), sum(g) FROM generate_series(1, 3) a, LATERAL (SELECT generate_series(1, a * 3000) g) u;
SELECT count(*) FROM (VALUES (1), (2), (2)) t(a), LATERAL (SELECT FROM generate_series(1, a)) u;
SELECT count(DISTINCT r) FROM (VALUES (1), (1), (1)) t(a), LATERAL (SELECT random() + a AS r) u;
WITH once AS (SELECT random() AS r) SELECT count(DISTINCT r) FROM generate_series(1, 3) a, LATERAL (SELECT r FROM once WHERE r < a) u;
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT m FROM r, LATERAL (SELECT n + 1 AS m WHERE n < 4) u) SELECT * FROM r;

-- Correlated subqueries of any form
SELECT stream, (SELECT max(position) FROM events e WHERE e.stream = s.stream GROUP BY e.stream HAVING count(*) > 3) FROM streams s;
SELECT a, ARRAY(SELECT DISTINCT g % a FROM generate_series(1, 9) g ORDER BY 1 DESC LIMIT 3) FROM (VALUES (2), (5)) t(a);
SELECT a, a IN (SELECT max(g) FROM generate_series(1, 2) g WHERE g <= a), a > ALL (SELECT g FROM generate_series(1, a) g ORDER BY g LIMIT 2) FROM (VALUES (1), (3), (NULL)) t(a);
SELECT a FROM (VALUES (1), (2), (3)) t(a) WHERE EXISTS (SELECT a INTERSECT SELECT 2) OR NOT EXISTS (SELECT FROM generate_series(1, a) OFFSET 1);
SELECT a, (SELECT (SELECT a + b + c FROM (VALUES (100)) v(c)) FROM (VALUES (10)) u(b)) FROM (VALUES (1), (2)) t(a);
SELECT a, (SELECT sum(r) FROM (SELECT rank() OVER (PARTITION BY a ORDER BY g / a) r FROM generate_series(1, 5) g) u) FROM (VALUES (1), (2)) t(a);
SELECT a FROM (VALUES (1), (2), (3)) t(a) ORDER BY (SELECT -a UNION SELECT -2 ORDER BY 1 LIMIT 1), a;
SELECT a, (SELECT a * 2 UNION SELECT a + a) FROM (VALUES (1), (1), (3)) t(a) GROUP BY a;
SELECT a FROM (VALUES (1), (2)) t(a) WHERE (a, 2) IN (SELECT g, a FROM generate_series(1, a) g);
SELECT a, (WITH w AS (SELECT a + 1 AS b) SELECT x.b * y.b FROM w x, w y) FROM (VALUES (1), (2)) t(a);
SELECT a, (WITH RECURSIVE r(n) AS (SELECT a UNION ALL SELECT n + 1 FROM r WHERE n < 2 * a) SELECT sum(n) FROM r) FROM (VALUES (1), (3)) t(a);
SELECT * FROM (VALUES (1), (2)) t(a) JOIN (VALUES (1), (2), (3)) u(b) ON b = (SELECT max(g) + 1 FROM generate_series(1, a) g);
SELECT * FROM (VALUES (1), (5)) t(a) LEFT JOIN (VALUES (1), (2), (3)) u(b) ON EXISTS (SELECT 1 WHERE a < b);
SELECT * FROM (VALUES (1), (5)) t(a) RIGHT JOIN (VALUES (1), (2), (3)) u(b) ON EXISTS (SELECT 1 WHERE a < b);

-- A subquery in a branch that is not taken does not fail.
SELECT a, CASE WHEN a > 0 THEN (SELECT 6 / a UNION SELECT 6 / a) END FROM (VALUES (0), (2)) t(a);
SELECT a, CASE WHEN a = 1 THEN 0 ELSE (SELECT b FROM (VALUES (1), (1), (2)) u(b) WHERE b = a) END FROM (VALUES (1), (2)) t(a);
SELECT a, coalesce(a, (SELECT b FROM (VALUES (1), (2)) u(b))), a > 0 OR (SELECT 1 / (g - 1) FROM generate_series(1, 1) g) = 1 FROM (VALUES (1), (2)) t(a);
SELECT a, CASE WHEN a <> 'x' THEN (SELECT count(*) FROM json_array_elements(a::json)) END FROM (VALUES ('x'), ('[1]')) t(a);
SELECT sum((SELECT 6 / a)) FILTER (WHERE a > 0) FROM (VALUES (0), (2)) t(a);
SELECT a, CASE WHEN a > 0 THEN (SELECT 6 / a) BETWEEN 1 AND 3 END FROM (VALUES (0), (2)) t(a);
WITH w AS (SELECT 1 / (g - 1) AS b FROM generate_series(1, 2) g) SELECT CASE WHEN a = 0 THEN (SELECT max(b) FROM w) + (SELECT min(b) FROM w) END FROM (VALUES (1), (2)) t(a);
