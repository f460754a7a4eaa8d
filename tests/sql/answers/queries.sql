-- Tables, joins, subqueries, set operations and WITH.
SELECT * FROM events ORDER BY position;
SELECT * FROM streams;
SELECT partition, status, delay, load, "full", due, gate, state::jsonb FROM flights;
SELECT partition, delay FROM flights WHERE status = 'Delayed' ORDER BY delay DESC, partition LIMIT 50;
SELECT count(*), count(delay), count(DISTINCT status) FROM flights;
SELECT count(*) FROM flights;
SELECT "position", public.events.stream, events.type AS "Kind", TYPE kind FROM public.events WHERE ((stream = 'order-1'::text)) ORDER BY "position" ASC NULLS LAST LIMIT 5::bigint;
SELECT NULL FROM events WHERE type = ANY('{Noted,$>}'::text[]);
SELECT FROM events WHERE stream = 'plain';
SELECT 1 AS of, (SELECT 2 AS two), EXISTS (SELECT 1), NOT true, 'a'::text, (1), 1::int::text, position::text, CASE WHEN true THEN 1 END, ARRAY[1], interval '1 day' FROM events ORDER BY revision, id LIMIT 1;
SELECT position FROM events ORDER BY position FETCH FIRST 3 ROWS ONLY;
SELECT position FROM events ORDER BY position DESC OFFSET 2 ROWS FETCH NEXT ROW ONLY;
SELECT position FROM events ORDER BY 1 LIMIT ALL OFFSET 550;
SELECT position FROM events ORDER BY 1 LIMIT NULL OFFSET NULL;
SELECT position FROM events ORDER BY 1 LIMIT (SELECT 1 + 1);
SELECT position FROM events LIMIT 0;
SELECT created FROM events ORDER BY created DESC LIMIT 20;
SELECT revision FROM events WHERE stream = 'order-1' ORDER BY revision DESC LIMIT 3;
SELECT position FROM events WHERE position > 100 AND created > '2024-03-20' AND position < 500 AND created < '2024-03-25' ORDER BY position LIMIT 5;
SELECT -position AS position FROM events ORDER BY position LIMIT 3;
SELECT -position AS position FROM events ORDER BY position + 0 LIMIT 3;
SELECT correlation_id FROM events ORDER BY correlation_id DESC, position LIMIT 200;
SELECT partition FROM flights ORDER BY delay NULLS FIRST, load DESC NULLS LAST, partition;
SELECT position FROM events WHERE (stream, revision) > ('order-3', 2) ORDER BY stream, revision LIMIT 10;
SELECT * FROM (SELECT position FROM events ORDER BY position LIMIT 20) first WHERE position % 2 = 0 AND position > 10;
SELECT * FROM (SELECT position FROM events ORDER BY position LIMIT 20) first ORDER BY position DESC LIMIT 3;
SELECT array_agg(stream) FROM (SELECT stream FROM streams ORDER BY last_position DESC) recent;
SELECT DISTINCT category, type FROM events ORDER BY type, category;
SELECT DISTINCT ON (stream) stream, type, position FROM events ORDER BY stream, position DESC;
SELECT DISTINCT ON (1) category FROM events;
SELECT a.position, b.position FROM events a JOIN events b ON a.correlation_id = b.correlation_id AND b.position > a.position WHERE a.type = 'OrderShipped' AND b.category = 'order';
SELECT e.position, f.status FROM events e LEFT JOIN flights f ON f.partition = e.stream AND f.delay > 10 AND e.revision = 0;
SELECT e.position FROM events e LEFT JOIN flights f ON f.partition = e.stream WHERE f.status IS NULL AND e.revision = 1;
SELECT e.position, f.partition FROM events e RIGHT JOIN flights f ON f.partition = e.stream AND e.revision = 3 AND f.gate = 'A1' WHERE f.load > 0;
SELECT f.partition, e.position FROM flights f LEFT JOIN events e ON f.partition = e.stream AND e.revision = 3 WHERE e.position IS NULL OR e.position > 400;
SELECT * FROM (VALUES (1, 'a'), (2, 'b'), (NULL, 'c')) l(n, x) FULL JOIN (VALUES (2.0, 'x'), (3, 'y'), (NULL, 'z')) r(n, y) USING (n);
SELECT * FROM (VALUES (1), (2)) l(n) FULL JOIN (VALUES (2), (3)) r(m) ON n = m AND n > 5 WHERE n IS NULL OR n = 2;
SELECT * FROM (VALUES (1, 2), (3, 4)) l(a, b) NATURAL RIGHT JOIN (VALUES (2, 5), (6, 7)) r(b, c);
SELECT * FROM (VALUES (1), (5)) l(n) LEFT JOIN (SELECT 'x' AS constant, m FROM generate_series(2, 3) m) r ON n < m;
SELECT * FROM (VALUES (1)) l(n) LEFT JOIN (VALUES (1)) r(m) ON false;
SELECT count(*) FROM streams, flights, (VALUES (1), (2)) v;
SELECT s.stream, count(*) FROM streams s, events e, flights f WHERE s.stream = e.stream AND f.partition = s.stream AND f.status < 'E' GROUP BY 1;
SELECT j.n FROM ((VALUES (1), (2)) a(n) JOIN (VALUES (2)) b(n) USING (n)) j;
SELECT day, count(position) FROM generate_series(timestamptz '2024-03-08', '2024-03-14', '1 day') day LEFT JOIN events ON created >= day AND created < day + interval '1 day' GROUP BY day ORDER BY day;
SELECT position FROM events WHERE position > (SELECT max(position) - 5 FROM events);
SELECT position FROM events WHERE stream IN (SELECT partition FROM flights WHERE status = 'Delayed');
SELECT stream FROM streams WHERE stream NOT IN (SELECT stream FROM events WHERE type = 'OrderShipped');
SELECT partition, delay IN (SELECT delay + 5 FROM flights), delay NOT IN (SELECT 1 WHERE false), delay >= ALL (SELECT delay FROM flights WHERE delay < 30), delay < ANY (SELECT 0.5) FROM flights;
SELECT (SELECT position FROM events WHERE false), ARRAY(SELECT 1 WHERE false), ARRAY(SELECT stream FROM streams ORDER BY 1 DESC LIMIT 3), NOT EXISTS (SELECT 1 FROM events WHERE stream = 'deleted-1');
SELECT stream, (SELECT count(*) FROM events e WHERE e.stream = s.stream AND type = 'OrderShipped'), (SELECT count(*) + s.events FROM flights WHERE partition = s.stream) FROM streams s;
SELECT stream, (SELECT status FROM flights WHERE partition = stream) FROM streams;
SELECT stream, (SELECT type FROM events e WHERE e.stream = s.stream ORDER BY position DESC LIMIT 1) AS latest FROM streams s ORDER BY latest, stream;
SELECT position FROM events a WHERE type = 'OrderPlaced' AND NOT EXISTS (SELECT * FROM events b WHERE b.stream = a.stream AND b.type = 'OrderShipped' AND b.position > a.position);
SELECT position FROM events a WHERE revision = 0 OR EXISTS (SELECT 1 FROM flights WHERE partition = a.stream AND "full");
SELECT partition, delay IN (SELECT delay FROM flights b WHERE b.gate = a.gate AND b.partition <> a.partition), delay > ALL (SELECT delay FROM flights b WHERE b.status = a.status AND b.partition < a.partition) FROM flights a;
SELECT position FROM events a WHERE revision = (SELECT max(revision) FROM events b WHERE b.stream = a.stream) AND (SELECT a.position % 3) BETWEEN 1 AND 2;
SELECT category, count(*), (SELECT count(*) FROM streams s WHERE s.category = e.category) FROM events e GROUP BY category HAVING count(*) > (SELECT min(events) FROM streams s WHERE s.category = e.category);
SELECT stream FROM streams s WHERE EXISTS (SELECT 1 FROM events e WHERE e.stream = s.stream AND EXISTS (SELECT 1 FROM flights f WHERE f.partition = e.stream AND f.delay > e.revision * 10));
SELECT category FROM events UNION SELECT status FROM flights ORDER BY 1;
SELECT 1 AS n UNION ALL SELECT 2.50 UNION ALL SELECT NULL UNION ALL SELECT '3' ORDER BY n DESC LIMIT 3;
SELECT NULL AS n, 'a' UNION SELECT 1, 'b';
SELECT revision FROM events WHERE category = 'order' INTERSECT ALL SELECT revision FROM events WHERE category = 'flight';
SELECT correlation_id FROM events EXCEPT ALL SELECT correlation_id FROM events WHERE revision > 0;
SELECT category FROM events EXCEPT SELECT 'order' UNION SELECT 'x' INTERSECT SELECT 'y';
SELECT gate FROM flights INTERSECT SELECT NULL;
SELECT * FROM (SELECT position, type FROM events UNION ALL SELECT delay, status FROM flights) both_tables WHERE position < 10;
(SELECT position FROM events ORDER BY 1 LIMIT 2) UNION ALL (SELECT position FROM events ORDER BY 1 DESC LIMIT 2);
VALUES (2, 'b'), (1.5, NULL) ORDER BY column1;
WITH orders AS (SELECT stream, (data->>'total')::numeric AS total FROM events WHERE type = 'OrderPlaced') SELECT * FROM orders WHERE total > (SELECT avg(total) * 1.9 FROM orders);
WITH events(p, s) AS (SELECT position, stream FROM events), unused AS (SELECT 1 / 0) SELECT p FROM events WHERE s = 'order-2' ORDER BY p DESC LIMIT 3;
WITH a AS (SELECT random() AS r), b AS (WITH a AS (SELECT 2 AS r) SELECT * FROM a) SELECT x.r = y.r, b.r FROM a x, a y, b;
WITH RECURSIVE n(i, factorial) AS (SELECT 1, 1::numeric UNION ALL SELECT i + 1, factorial * (i + 1) FROM n WHERE i < 25) SELECT * FROM n;
WITH RECURSIVE n(i) AS (VALUES (0) UNION SELECT (i + step) % 7 FROM n, (VALUES (2), (4)) steps(step)) SELECT * FROM n;
WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT * FROM n LIMIT 4;
SELECT count(*), sum(a.n) FROM generate_series(1, 20000) a(n) JOIN generate_series(1, 40000, 2) b(n) USING (n);
SELECT (SELECT * FROM (SELECT 1 AS a) t), (SELECT t.* FROM (SELECT 1 AS b) t)::text, (SELECT 1 AS c UNION SELECT 1);
SELECT position, tags FROM events WHERE 'user:ann' = ANY (tags) ORDER BY position DESC LIMIT 7;
SELECT position FROM events WHERE tags @> ARRAY['user:bob', 'odd, "ü" {}'] AND type = 'OrderPlaced';
SELECT position FROM events WHERE tags && ARRAY['order:2', 'order:3'];
SELECT position FROM events WHERE 'order:2' = ANY (tags) OR 'order:3' = ANY (tags);
SELECT position FROM events WHERE tags <@ ARRAY['user:ann'];
SELECT position FROM events WHERE tags = ARRAY['user:ann'];
SELECT position FROM events WHERE 'user:ann' = ALL (tags);
SELECT position FROM events WHERE NOT 'user:ann' = ANY (tags);
SELECT count(*) FROM events WHERE tags @> '{}';
SELECT count(*) FROM events WHERE tags @> ARRAY['user:ann', NULL];
SELECT count(*) FROM events WHERE '' = ANY (tags);
SELECT count(*) FROM events WHERE tags @> string_to_array('a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q', ',');
SELECT tag, count(*) FROM events, unnest(tags) tag GROUP BY tag;

-- Expressions that are not the same.
SELECT sum(random()) = sum(random()) FROM generate_series(1, 5);
SELECT array_agg(r) = array_agg(r ORDER BY r) FROM (SELECT random() q, random() r FROM generate_series(1, 50) ORDER BY 2) t;
SELECT a, b, grouping(a, b) FROM (SELECT k + 1 a, k + 1 b FROM generate_series(1, 2) k) t GROUP BY ROLLUP (a, b);
WITH RECURSIVE w AS (SELECT random() r), n(i, r) AS (SELECT 1, 0::float8 UNION ALL SELECT i + 1, w.r FROM n, w WHERE i < 5)
SELECT count(DISTINCT r) FROM n;

-- Syntax that the parser reads differently.
SELECT NOT EXISTS (SELECT 1) IS NULL, trim(LEADING 'aba', 'a'), trim(TRAILING 'aba', 'a');
SELECT 1 FROM generate_series(1, 5) k WINDOW w AS (ORDER BY sum(k));

-- Forms next to those that are syntax errors.
SELECT public.events.position AS fetch FROM events ORDER BY 1 OFFSET 1 ROW FETCH NEXT 2 ROWS ONLY;
SELECT substring(CASE WHEN 1 IS DISTINCT FROM 2 THEN 'abc' END, 2, 1), substring('abc' FOR 2) FETCH FIRST ROW ONLY;

-- Only the first 63 bytes of an identifier count
SELECT 1 AS nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnab, 2 AS "nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnë";
SELECT (SELECT nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnax
          FROM (SELECT 1 AS nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnay) i)
  FROM (SELECT 2 AS nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnax) o;
SELECT (SELECT nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnax.c
          FROM (SELECT 1 AS c) nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnay)
  FROM (SELECT 2 AS c) nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnax;
WITH nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnax AS (SELECT 1 AS c)
SELECT to_json(nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnaz) FROM nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnay;
