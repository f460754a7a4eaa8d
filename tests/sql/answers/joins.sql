-- LATERAL
SELECT f.partition, e.* FROM flights f, LATERAL (SELECT revision, data FROM events WHERE stream = f.partition ORDER BY position DESC LIMIT 1) e WHERE gate = 'A1';
SELECT s.stream, e.revision FROM streams s LEFT JOIN LATERAL (SELECT * FROM events WHERE stream = s.stream ORDER BY revision LIMIT 2 OFFSET 3) e ON e.type <> 'OrderShipped' WHERE s.stream LIKE 'order-1%';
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
SELECT stream, (SELECT max(position) FROM events e WHERE e.stream = s.stream GROUP BY e.stream HAVING count(*) > 3) FROM streams s WHERE stream LIKE 'order-1%';
SELECT a, ARRAY(SELECT DISTINCT g % a FROM generate_series(1, 9) g ORDER BY 1 DESC LIMIT 3) FROM (VALUES (2), (5)) t(a);
SELECT a, a IN (SELECT max(g) FROM generate_series(1, 2) g WHERE g <= a), a > ALL (SELECT g FROM generate_series(1, a) g ORDER BY g LIMIT 2) FROM (VALUES (1), (3), (NULL)) t(a);
SELECT a FROM (VALUES (1), (2), (3)) t(a) WHERE EXISTS (SELECT a INTERSECT SELECT 2) OR NOT EXISTS (SELECT FROM generate_series(1, a) OFFSET 1);
SELECT a, (SELECT (SELECT a + b + c FROM (VALUES (100)) v(c)) FROM (VALUES (10)) u(b)) FROM (VALUES (1), (2)) t(a);
SELECT a, (SELECT sum(r) FROM (SELECT rank() OVER (PARTITION BY a ORDER BY g / a) r FROM generate_series(1, 5) g) u) FROM (VALUES (1), (2)) t(a);
SELECT a FROM (VALUES (1), (2), (3)) t(a) ORDER BY (SELECT -a UNION SELECT -2 ORDER BY 1 LIMIT 1), a;
SELECT a, (SELECT a * 2 UNION SELECT a + a) FROM (VALUES (1), (1), (3)) t(a) GROUP BY a;
SELECT a FROM (VALUES (1), (2)) t(a) WHERE (a, 2) IN (SELECT g, a FROM generate_series(1, a) g);
SELECT a, (a, b) IN (VALUES (1, 1), (2, NULL)), (a, b) NOT IN (SELECT g, a FROM generate_series(1, a) g) FROM (VALUES (1, 1), (2, 3), (3, NULL), (NULL, 5)) t(a, b);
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

-- The rows of a subquery keep their order.
SELECT k, (SELECT count(*) FROM (VALUES (1)) u(j) WHERE j = k) FROM (SELECT * FROM (VALUES (1), (2), (3)) v(k) ORDER BY k DESC) t LIMIT 1;

-- Keys for the scan of the other side
SELECT k, position FROM (VALUES ('order-5'), ('order-5'), (NULL), ('none'), ('$all'), ('deleted-1'), ('capped-1'), (repeat('x', 600))) v(k) LEFT JOIN events ON stream = k;
SELECT k, position FROM (VALUES ('order-5'), ('')) v(k) FULL JOIN events ON stream = k;
SELECT k, position FROM (VALUES ('$>'), ('Noted'), ('')) v(k) JOIN events ON type = k;
SELECT k, position FROM (VALUES (NULL::text)) v(k) LEFT JOIN events ON correlation_id = k;
SELECT k, position FROM (VALUES ('user:ann'), ('order:2'), ('order:3'), (NULL), (''), ('none')) v(k) LEFT JOIN events ON k = ANY (tags);
SELECT g, position FROM generate_series(1, 2500) g JOIN events ON stream = 'order-' || g;
SELECT g, position FROM generate_series(1, 12000) g JOIN events ON stream = 'order-' || g;
SELECT g, position FROM generate_series(1, 400) g JOIN events ON stream = CASE WHEN g < 9 THEN 'order-' || g ELSE repeat('x', 900) || g END;
SELECT g, partition FROM generate_series(1, 2500) g JOIN flights ON partition = 'flight-' || g;
SELECT k, partition FROM (VALUES ('A1'), ('B2'), (NULL)) v(k) LEFT JOIN flights ON gate = k;
SELECT k, partition FROM (VALUES (5), (10)) v(k) JOIN flights ON delay = k AND status = 'Delayed';
SELECT k, events FROM (VALUES ('plain')) v(k) JOIN streams ON stream = k;
SELECT e.position, e.type FROM streams s JOIN events e ON e.position = s.last_position WHERE s.category = 'links';
SELECT partition, e.position FROM flights LEFT JOIN (SELECT DISTINCT ON (stream) * FROM events ORDER BY stream, position DESC) e ON stream = partition WHERE gate = 'A1';
SELECT partition, n FROM flights JOIN (SELECT stream, count(*) n FROM events GROUP BY 1) e ON stream = partition WHERE gate = 'A1';
SELECT k, position FROM (VALUES ('order-5'), ('plain')) v(k) JOIN (SELECT * FROM events ORDER BY position LIMIT 200) e ON stream = k;
SELECT k, CASE WHEN k = 'none' THEN (SELECT count(*) FROM events WHERE revision = length(k) AND (data->>'total')::int > 0) END FROM (VALUES ('plain')) v(k);

-- The order of joins
SELECT count(*) FROM events a, events b, events c, events d, events e, flights f WHERE a.id = e.id AND b.id = e.id AND c.id = e.id AND d.id = e.id AND e.stream = f.partition;
SELECT count(*) FROM generate_series(1, 5000) a, generate_series(1, 5000) b WHERE (a = b AND a < 5) OR (a = b AND b > 4990);
SELECT count(*) FROM events e, (VALUES (1), (7)) v(n) WHERE (type = 'OrderPlaced' AND (data->>'total')::numeric::int = n) OR (type = 'None' AND (data->>'total')::numeric::int = n);

-- Subqueries that pass their keys to the outer table, and similar ones that must not
SELECT position FROM events WHERE EXISTS (SELECT FROM flights WHERE partition = stream AND gate = 'A1');
SELECT count(*) FROM events WHERE NOT EXISTS (SELECT FROM flights WHERE partition = stream AND gate = 'A1');
SELECT count(*) FROM events WHERE (SELECT count(*) FROM flights WHERE partition = stream AND gate = 'A1') = 0;
SELECT count(*) FROM events WHERE coalesce((SELECT delay FROM flights WHERE partition = stream), 0) = 0;
SELECT position FROM events WHERE EXISTS (SELECT FROM (VALUES (ARRAY['user:ann'])) v(a) WHERE a = tags);
SELECT position FROM events WHERE stream IN (SELECT partition FROM flights WHERE delay > revision * 10);
SELECT k FROM (VALUES (1), (2)) t(k) WHERE k IN (SELECT s::int FROM (VALUES (1, '1'), (3, 'x')) u(j, s) WHERE j = k);
SELECT position FROM (SELECT * FROM events ORDER BY position DESC) e
 WHERE EXISTS (SELECT FROM generate_series(0, 1500) g WHERE 'order-' || g = stream) LIMIT 30;
SELECT position FROM events WHERE stream IN (SELECT 'order-' || g FROM generate_series(0, 1500) g) ORDER BY 1 LIMIT 30;

-- Scalar subqueries that need one event of each key, and similar ones that need more
SELECT k, (SELECT position FROM events WHERE stream = k ORDER BY revision DESC LIMIT 1),
       (SELECT position FROM events WHERE stream = k AND type = 'OrderShipped' ORDER BY position LIMIT 1),
       (SELECT position FROM events WHERE stream = k AND position % 2 = 0 ORDER BY position DESC LIMIT 1),
       (SELECT position FROM events WHERE stream = k AND revision < n ORDER BY position DESC LIMIT 1),
       (SELECT position FROM events WHERE stream = k ORDER BY type, position DESC LIMIT 1),
       (SELECT position FROM (SELECT * FROM events ORDER BY position DESC) e WHERE stream = k LIMIT 1)
  FROM (VALUES ('order-5', 2), ('order-9', 1), ('order-5', 3), ('none', 1), (NULL, 1)) t(k, n);

-- The outer row of a subquery keeps its exact values
SELECT k, r, (SELECT k), EXISTS (SELECT 1 WHERE r = 0) FROM (VALUES ('-0'::float8, '-0'::real), (0, 0), (NULL, NULL)) v(k, r);

-- Joins on the elements of arrays, with NULL, empty arrays and repeated elements. Either side can be the smaller one.
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  JOIN (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z')) v(j, k) ON k = ANY (x);
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  LEFT JOIN (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z')) v(j, k) ON k = ANY (x);
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  LEFT JOIN (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z'), (6, 'y'), (7, 'b')) v(j, k) ON k = ANY (x);
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  RIGHT JOIN (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z')) v(j, k) ON k = ANY (x);
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  RIGHT JOIN (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z'), (6, 'y'), (7, 'b')) v(j, k) ON k = ANY (x);
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  FULL JOIN (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z')) v(j, k) ON i = j AND k = ANY (x);
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  LEFT JOIN (VALUES (1, '{b,a,b}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL}'), (5, '{b,NULL}'), (6, '{b,z}'), (7, '{b}')) b(j, y) ON x && y;
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  LEFT JOIN (VALUES (1, '{b,a,b}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL}'), (5, '{b,NULL}'), (6, '{b,z}'), (7, '{b}')) b(j, y) ON x @> y;
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  LEFT JOIN (VALUES (1, '{b,a,b}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL}'), (5, '{b,NULL}'), (6, '{b,z}'), (7, '{b}')) b(j, y) ON x <@ y;
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  LEFT JOIN (VALUES (1, '{b,a,b}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL}'), (5, '{b,NULL}'), (6, '{b,z}'), (7, '{b}')) b(j, y) ON x @> y AND i = j;
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  LEFT JOIN (VALUES (1, '{b,a,b}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL}'), (5, '{b,NULL}'), (6, '{b,z}'), (7, '{b}')) b(j, y) ON x && y AND i < j;
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  WHERE EXISTS (SELECT FROM (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z')) v(j, k) WHERE k = ANY (x));
SELECT *
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x)
  WHERE NOT EXISTS (SELECT FROM (VALUES (1, 'a'), (1, 'a'), (4, 'b'), (2, NULL), (5, 'z')) v(j, k) WHERE k = ANY (x));
SELECT *, ARRAY(SELECT j FROM (VALUES (1, '{b,a,b}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL}'), (5, '{b,NULL}'), (6, '{b,z}'), (7, '{b}')) b(j, y) WHERE x && y ORDER BY j)
  FROM (VALUES (1, '{a,b,a}'::text[]), (2, '{}'), (3, NULL), (4, '{NULL,b}'), (5, '{c}'), (1, '{b,a}')) a(i, x);
SELECT * FROM (VALUES (1.0), (2.5)) v(n) JOIN (VALUES (ARRAY[1.00, 1, 3])) a(x) ON n = ANY (x);
SELECT * FROM (VALUES (1), (2), (3)) v(n) JOIN (VALUES (1, 1), (2, 3), (NULL, 1)) u(p, q) ON n IN (p, q);
SELECT * FROM (SELECT 'a'::text WHERE false) v(k) RIGHT JOIN (VALUES ('{a}'::text[])) a(x) ON k = ANY (x);
SELECT count(*), sum(a.position * b.position) FROM events a JOIN events b ON a.tags && b.tags;
SELECT k, count(position) FROM (VALUES ('order:2'), ('user:ann'), ('none')) v(k) LEFT JOIN events ON tags && ARRAY[k] GROUP BY k;
SELECT k, (SELECT count(*) FROM events WHERE ARRAY[k, 'user:ann'] <@ tags) FROM (VALUES ('order:2'), ('order:3'), (NULL)) v(k);

-- Keys that cannot be computed for rows that have no match anyway
SELECT k, (SELECT count(*) FROM (VALUES (1, '1'), (3, 'x')) u(j, s) WHERE j = k AND s::int = k) FROM (VALUES (1), (2)) t(k);
SELECT k, (SELECT count(*) FROM (VALUES (1, 1), (3, 0), (4, 0)) u(j, d) WHERE j < k AND 2 / d = k) FROM (VALUES (1), (2)) t(k);
SELECT * FROM (SELECT g FROM generate_series(1, 0) g) e JOIN (VALUES ('1'), ('x'), ('y'), ('z'), ('w')) u(s) ON s::int = g;
SELECT * FROM (VALUES (1, '1'), (2, '5'), (3, NULL)) u(j, s) FULL JOIN (VALUES (1), (1), (2), (NULL)) t(k) ON s::int = k;

-- The digits of an outer column, or of the previous iteration, decide which side gives USING its value
SELECT j.x FROM (SELECT 1::numeric(5, 2) y) t, LATERAL (SELECT x FROM (SELECT y x) a JOIN (SELECT 1.000 x) b USING (x)) j;
WITH RECURSIVE r(x, s) AS (SELECT 1::numeric(5, 2), '' UNION SELECT r.x, x::text FROM r JOIN (SELECT 1.000 x) b USING (x)) SELECT * FROM r;
SELECT x FROM (SELECT 1::numeric(5, 2) x) a JOIN (SELECT 1::numeric(5, 1) x) b USING (x) JOIN (SELECT 1.000 x) c USING (x);
