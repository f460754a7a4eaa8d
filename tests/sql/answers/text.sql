-- Strings, patterns, bytes, UUIDs and arrays, in the collation C.
SELECT 'it''s', E'a\tb\\', $$x'y$$, U&'\00e9', 'a' || 'b', 'a' || 1, 1.50 || 'a', true || 'x', 'a' || NULL, 'a' || 1 + 2;
SELECT concat('a', NULL, 1, true, 1.50), concat_ws('-', 'a', NULL, 2), concat_ws(NULL, 'a'), concat(NULL);
SELECT length('Zoë'), char_length(''), character_length('a b'), octet_length('Zoë'), lower('ÉA'), upper('éa'), reverse('Zoë'), ascii('é'), ascii(''), chr(233);
SELECT s FROM (VALUES ('a'), ('B'), ('é'), (''), ('ab'), (NULL), ('a b'), ('_')) v(s) ORDER BY s COLLATE "C";
SELECT substr('Zoëxyz', a, b), substring('Zoëxyz' FROM a), substring('Zoëxyz' FOR b), substring('Zoëxyz', a, b) FROM generate_series(-2, 8) a, generate_series(0, 4) b;
SELECT left('Zoëx', n), right('Zoëx', n), lpad('Zoë', n), rpad('Zoë', n, 'ab'), lpad('a', n, ''), repeat('é', n) FROM generate_series(-6, 7) n;
SELECT trim('  a '), trim(LEADING 'x' FROM 'xxax'), trim(TRAILING 'xy' FROM 'xaxy'), trim(BOTH 'x' FROM 'xax'), btrim('abca', 'ac'), ltrim(E' \ta'), rtrim('a  ');
SELECT position('ë' IN 'Zoë'), strpos('ëab', 'b'), strpos('a', ''), strpos('a', 'x'), starts_with('abc', 'ab'), 'abc' ^@ 'b';
SELECT replace('aaa', 'aa', 'b'), replace('a', '', 'x'), translate('Zoë!', 'ëo!', 'e0');
SELECT split_part('a-b--c', '-', n), split_part('abc', '', n), split_part('aaa', 'aa', n) FROM unnest(ARRAY[-9, -2, -1, 1, 2, 3, 9]) n;
SELECT s LIKE p, s NOT LIKE p, s ILIKE p, s NOT ILIKE p, s, p FROM unnest(ARRAY['', 'abc', 'ABC', 'a%c', 'a\c', 'é', 'É', 'abcabd', E'a\nc']) s, unnest(ARRAY['', '%', '_', 'a_c', 'a\%c', 'a\\c', '%c', 'a%b_', '%_%_%', 'é', '\a%', '%%b%%']) p;
SELECT 'a%' LIKE 'a!%' ESCAPE '!', 'a\' LIKE 'a\' ESCAPE '', 'a\b' LIKE 'a\_' ESCAPE '!', 'a!' LIKE 'a!!' ESCAPE '!', like_escape('a!%', '!');
SELECT 'a' ~~ 'a', 'a' ~~* 'A', 'a' !~~ 'a', 'a' !~~* 'A', 'a' OPERATOR(pg_catalog.~) 'a' = true, true = 'a' ~ 'b';
SELECT s ~ p, s ~* p, s !~ p, s !~* p, s, p FROM unnest(ARRAY['', 'abc', 'ABC', 'a1 é', 'É', E'a\nb\n', '٣', 'a.c', 'a]-', 'a&b']) s, unnest(ARRAY['', '^a', 'c$', 'b$', 'a.b', '\d', '^\w+$', '\s', '\W', '[^a-c]', '[[:upper:]]', 'é', 'a\.c', '(a|x)(?:bc)+', 'b{1,2}c', '[]-]', '[a&&b]', '\yb', 'a*?b', '[\d.]', '^.$', '[^[:alpha:]\s]']) p;
SELECT substring('order-123-x' FROM '\d+'), substring('order-123' FROM '^(\w+)-'), substring('abc' FROM 'x'), substring('abcd' FROM 'a|ab|abc'), substring('ab' FROM 'a?(?:ab)?');
SELECT regexp_match('a12b', '([a-z])(\d+)(x?)'), regexp_match('A', 'a', 'i'), regexp_match('a', 'b'), (regexp_match('k=v', '(.*)=(.*)'))[2];
SELECT regexp_replace('abab', 'b', 'X'), regexp_replace('abAB', 'b', '[\&]', 'gi'), regexp_replace('ab', '(a)(b)', '\2\1\\\x'), regexp_replace('aéb', 'x*', '-', 'g'), regexp_replace('baab', 'a*', '-', 'g'), regexp_replace('aaa', '^a', '', 'g'), regexp_replace('foobar', 'foo|foobar', 'x');
SELECT 'abcdef'::varchar(3)::text, 12345::varchar::text, 'a'::pg_catalog.text;
SELECT '\x00FF'::bytea, 'ab'::bytea, length('\x0102'::bytea), octet_length('é'::bytea), encode('ab', 'hex'), convert_from('\xc3a9', 'UTF8'), '\x01'::bytea < '\x0100';
SELECT 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::uuid, 'a0eebc999c0b4ef8bb6d6bb9bd380a11'::uuid = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11';
SELECT ARRAY[1, 2.5], ARRAY['a b', '', 'NULL', NULL, 'x"\', '{'], ARRAY[]::int[], ARRAY['1']::int[], '{ a , "b,c" ,null}'::text[], ARRAY[true], ARRAY[1::int2], ARRAY[1, 2]::text;
SELECT a[1], a[0], v.a[2], a[9], cardinality(a), array_length(a, 1), array_length(a, 2), array_to_string(a, '+') FROM (VALUES (ARRAY[1, NULL, 3]), ('{}'), (NULL)) v(a);
SELECT string_to_array('a,b,,c', ','), string_to_array('', ','), string_to_array('ab', ''), string_to_array('aé', NULL), string_to_array(NULL, ',');
SELECT a, a = ARRAY[1, NULL] FROM (VALUES (ARRAY[1, 2]), ('{1}'), ('{}'), ('{1,NULL}'), ('{-1,5}'), (NULL)) v(a) ORDER BY a;
SELECT * FROM unnest(ARRAY['a', 'b']) WITH ORDINALITY AS u(letter, number);
SELECT current_schema()::text, current_setting('TimeZone'), current_setting('no.such', true);
SELECT md5(''), md5('Zoë'), md5('\x00ff'::bytea), md5(NULL), md5(repeat('a', 1000)), md5('a')::uuid;
SELECT p, m, n FROM unnest(ARRAY['a*', '', '(a)(ë?)', 'b|ba', '^.', '$', 'x', '\y', NULL]) p, regexp_matches('baAë ac', p, 'gi') WITH ORDINALITY t(m, n);
SELECT regexp_matches('a1 b2', '(\w)(\d)'), regexp_matches('', '', 'g'), regexp_matches('a', 'b');
SELECT pg_typeof(1)::text, pg_typeof('a')::text, pg_typeof(NULL)::text, pg_typeof(NULL::real[])::text, pg_typeof(now())::text, pg_typeof(1.5::numeric(3, 1))::text;
SELECT pg_typeof(sum(n))::text FROM generate_series(1, 3) n;
SELECT pg_typeof(generate_series(1, 2))::text;
SELECT 'a_' LIKE 'a/_' ESCAPE '/', 'a\' LIKE 'a\' ESCAPE '', 'a%' LIKE 'a%%' ESCAPE '%', 'a_' ILIKE 'Aë_' ESCAPE 'ë', 'a' NOT LIKE 'a' ESCAPE NULL, 'a' LIKE 'a' ESCAPE '/' = true;

-- Of different string types the first is the common one, except that a name replaces a varchar.
SELECT coalesce('a'::varchar, 'b'::text), coalesce('a'::text, 'b'::varchar), coalesce('a'::name, 'b'::text),
       coalesce('a'::text, 'b'::name), coalesce('a'::varchar, 'b'::name), coalesce('a'::name, 'b'::varchar),
       coalesce('a'::varchar, 'b'::text, 'c'::name), greatest('a'::varchar, 'b'::text), ARRAY['a'::varchar, 'b'::text];
SELECT CASE WHEN true THEN repeat('x', 70) ELSE 'a'::name END, CASE WHEN true THEN 'a'::name ELSE 'b'::varchar END;
SELECT 'a'::name UNION SELECT repeat('x', 70) UNION SELECT repeat('x', 71);
SELECT * FROM (VALUES ('a'::varchar), ('b'::text)) t(s) JOIN (SELECT 'a'::text) u(s) USING (s);
SELECT coalesce(ARRAY['a'::varchar], ARRAY['b']), coalesce(ARRAY['a'], ARRAY['b'::name]);
