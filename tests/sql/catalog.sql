-- Each paragraph must return the same columns and rows as in a PostgreSQL with the same tables.
-- The statements of the tools are modelled on what they send. The programs themselves do not run here.

-- Grafana: version
SELECT current_setting('server_version_num')::int/10000 as version

-- Grafana: TimescaleDB
SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'

-- Grafana: tables
select quote_ident(table_name) as "table" from information_schema.tables
where quote_ident(table_schema) not in ('information_schema', 'pg_catalog', '_timescaledb_cache')
  and quote_ident(table_schema) IN (
    SELECT CASE WHEN trim(s[i]) = '"$user"' THEN user ELSE trim(s[i]) END
    FROM generate_series(
      array_lower(string_to_array(current_setting('search_path'),','),1),
      array_upper(string_to_array(current_setting('search_path'),','),1)) as i,
    string_to_array(current_setting('search_path'),',') s)
order by 1

-- Grafana: columns
SELECT quote_ident(column_name) AS "column", data_type AS "type" FROM information_schema.columns
WHERE CASE WHEN array_length(parse_ident('public.events'),1) = 2
  THEN quote_ident(table_schema) = (parse_ident('public.events'))[1]
    AND quote_ident(table_name) = (parse_ident('public.events'))[2]
  ELSE quote_ident(table_name) = 'public.events' END
ORDER BY ordinal_position

-- Metabase: tables
SELECT "n"."nspname" AS "schema", "c"."relname" AS "name",
  CASE "c"."relkind" WHEN 'r' THEN 'TABLE' WHEN 'p' THEN 'PARTITIONED TABLE' WHEN 'v' THEN 'VIEW' ELSE NULL END AS "type",
  "d"."description" IS NULL AS "description", NULLIF("stat"."n_live_tup", 0) AS "estimated_row_count"
FROM "pg_catalog"."pg_class" AS "c"
INNER JOIN "pg_catalog"."pg_namespace" AS "n" ON "c"."relnamespace" = "n"."oid"
LEFT JOIN "pg_catalog"."pg_description" AS "d"
  ON ("c"."oid" = "d"."objoid") AND ("d"."objsubid" = 0) AND ("d"."classoid" = 'pg_class'::regclass)
LEFT JOIN "pg_stat_user_tables" AS "stat" ON ("n"."nspname" = "stat"."schemaname") AND ("c"."relname" = "stat"."relname")
WHERE ("c"."relnamespace" = "n"."oid") AND ("n"."nspname" !~ '^pg_') AND ("n"."nspname" <> 'information_schema')
  AND c.relkind in ('r', 'p', 'v', 'f', 'm') AND ("n"."nspname" IN ('public'))
ORDER BY "type" ASC, "schema" ASC, "name" ASC

-- Metabase: privileges
with table_privileges as (
  select NULL as role, t.schemaname as schema, t.objectname as table,
    pg_catalog.has_any_column_privilege(current_user, '"' || t.schemaname || '"' || '.' || '"' || t.objectname || '"', 'select') as select
  from (
    select schemaname, tablename as objectname from pg_catalog.pg_tables
    union select schemaname, viewname as objectname from pg_catalog.pg_views
    union select schemaname, matviewname as objectname from pg_catalog.pg_matviews) t
  where t.schemaname !~ '^pg_' and t.schemaname <> 'information_schema'
    and pg_catalog.has_schema_privilege(current_user, t.schemaname, 'usage'))
select t.* from table_privileges t order by 2, 3

-- Metabase: fields
SELECT "c"."column_name" AS "name",
  CASE WHEN "c"."udt_schema" IN ('public', 'pg_catalog') THEN FORMAT('%s', "c"."udt_name")
    ELSE FORMAT('"%s"."%s"', "c"."udt_schema", "c"."udt_name") END AS "database-type",
  "c"."ordinal_position" - 1 AS "database-position", "c"."table_schema" AS "table-schema", "c"."table_name" AS "table-name",
  "pk"."column_name" IS NOT NULL AS "pk?",
  COL_DESCRIPTION(CAST(CAST(FORMAT('%I.%I', CAST("c"."table_schema" AS TEXT), CAST("c"."table_name" AS TEXT)) AS REGCLASS) AS OID),
    "c"."ordinal_position") AS "field-comment",
  (("column_default" IS NULL) OR (LOWER("column_default") = 'null')) AND ("is_nullable" = 'NO')
    AND NOT ((("column_default" IS NOT NULL) AND ("column_default" LIKE '%nextval(%')) OR ("is_identity" <> 'NO')) AS "database-required"
FROM "information_schema"."columns" AS "c"
LEFT JOIN (
  SELECT "tc"."table_schema", "tc"."table_name", "kc"."column_name" FROM "information_schema"."table_constraints" AS "tc"
  INNER JOIN "information_schema"."key_column_usage" AS "kc" ON ("tc"."constraint_name" = "kc"."constraint_name")
    AND ("tc"."table_schema" = "kc"."table_schema") AND ("tc"."table_name" = "kc"."table_name")
  WHERE "tc"."constraint_type" = 'PRIMARY KEY') AS "pk"
  ON ("c"."table_schema" = "pk"."table_schema") AND ("c"."table_name" = "pk"."table_name") AND ("c"."column_name" = "pk"."column_name")
WHERE c.table_schema !~ '^information_schema|catalog_history|pg_' AND ("c"."table_schema" IN ('public'))
UNION ALL
SELECT "pa"."attname", "pt"."typname", "pa"."attnum" - 1, "pn"."nspname", "pc"."relname", FALSE, NULL, FALSE
FROM "pg_catalog"."pg_class" AS "pc" INNER JOIN "pg_catalog"."pg_namespace" AS "pn" ON "pn"."oid" = "pc"."relnamespace"
INNER JOIN "pg_catalog"."pg_attribute" AS "pa" ON "pa"."attrelid" = "pc"."oid"
INNER JOIN "pg_catalog"."pg_type" AS "pt" ON "pt"."oid" = "pa"."atttypid"
WHERE ("pc"."relkind" = 'm') AND ("pa"."attnum" >= 1)
ORDER BY "table-schema" ASC, "table-name" ASC, "database-position" ASC

-- Metabase: foreign keys
SELECT "fk_ns"."nspname", "fk_table"."relname", "fk_column"."attname" FROM "pg_constraint" AS "c"
INNER JOIN "pg_class" AS "fk_table" ON "c"."conrelid" = "fk_table"."oid"
INNER JOIN "pg_namespace" AS "fk_ns" ON "c"."connamespace" = "fk_ns"."oid"
INNER JOIN "pg_attribute" AS "fk_column" ON "c"."conrelid" = "fk_column"."attrelid"
WHERE fk_ns.nspname !~ '^information_schema|catalog_history|pg_' AND ("c"."contype" = 'f'::char)
  AND ("fk_column"."attnum" = ANY(c.conkey))

-- Metabase: enums
SELECT nspname, typname FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
WHERE t.oid IN (SELECT DISTINCT enumtypid FROM pg_enum e)

-- Metabase: can the table be read
SELECT TRUE AS "_" FROM "public"."events" WHERE 1 <> 1 LIMIT 0

-- Metabase: sample of a text column
SELECT SUBSTRING("public"."events"."stream", 1, 1234) AS "substring1" FROM "public"."events" ORDER BY 1 LIMIT 10000

-- Metabase: sample of a JSON column
SELECT "public"."events"."data" FROM "public"."events" INNER JOIN (
  (SELECT "position" FROM "public"."events" ORDER BY "position" ASC LIMIT 2)
  UNION (SELECT "position" FROM "public"."events" ORDER BY "position" DESC LIMIT 2)) AS "result"
  ON "result"."position" = "public"."events"."position"
ORDER BY "result"."position"

-- Metabase: chart by day
SELECT CAST("source"."created" AS date) AS "created", COUNT(*) AS "count"
FROM (SELECT "public"."events"."created" AS "created" FROM "public"."events" WHERE "public"."events"."type" = 'Type1') AS "source"
GROUP BY CAST("source"."created" AS date) ORDER BY CAST("source"."created" AS date) ASC

-- Metabase: chart by week, of a JSON field
SELECT CAST((DATE_TRUNC('week', ("public"."events"."created" + INTERVAL '1 day')) + INTERVAL '-1 day') AS date) AS "created",
  SUM(("public"."events"."data"#>> array['total']::text[])::decimal) AS "data → total"
FROM "public"."events"
WHERE ("public"."events"."created" >= CAST((NOW() + INTERVAL '-30 day') AS date)) AND LOWER("public"."events"."stream") LIKE '%pay%'
GROUP BY 1 ORDER BY 1 ASC

-- Metabase: histogram
SELECT FLOOR(("public"."events"."revision" / 2.0)) * 2.0 AS "revision", COUNT(*) AS "count" FROM "public"."events"
GROUP BY FLOOR(("public"."events"."revision" / 2.0)) * 2.0 ORDER BY FLOOR(("public"."events"."revision" / 2.0)) * 2.0 ASC

-- DBeaver: schemas
SELECT n.nspname, d.description IS NULL OR true AS described FROM pg_catalog.pg_namespace n
LEFT OUTER JOIN pg_catalog.pg_description d ON d.objoid=n.oid AND d.objsubid=0 AND d.classoid='pg_namespace'::regclass
WHERE nspname <> 'pg_toast' ORDER BY nspname

-- DBeaver: types
SELECT t.oid, t.typname, t.typlen, t.typcategory, t.typelem, t.typarray, t.typinput, t.typreceive, c.relkind,
  format_type(nullif(t.typbasetype, 0), t.typtypmod) as base_type_name
FROM pg_catalog.pg_type t LEFT OUTER JOIN pg_catalog.pg_type et ON et.oid=t.typelem
LEFT OUTER JOIN pg_catalog.pg_class c ON c.oid=t.typrelid
WHERE t.typname IN ('int8', '_int8', 'json', 'uuid', 'timestamptz', 'numeric', 'bytea', '_text')
  AND (c.relkind IS NULL OR c.relkind = 'c') AND (et.typcategory IS NULL OR et.typcategory <> 'C') ORDER BY 1

-- DBeaver: tables
SELECT c.relname, c.relkind, c.relnatts, c.relhasindex, pg_catalog.pg_get_expr(c.relpartbound, c.oid) as partition_expr,
  pg_catalog.pg_get_partkeydef(c.oid) as partition_key
FROM pg_catalog.pg_class c WHERE c.relnamespace='public'::regnamespace AND c.relkind not in ('i','I','c') ORDER BY 1

-- DBeaver: columns
SELECT c.relname, a.attname, a.atttypid, a.attnum, a.attnotnull, a.atttypmod, a.attlen,
  pg_catalog.pg_get_expr(ad.adbin, ad.adrelid, true) as def_value, dsc.description, dep.objid
FROM pg_catalog.pg_attribute a INNER JOIN pg_catalog.pg_class c ON (a.attrelid=c.oid)
LEFT OUTER JOIN pg_catalog.pg_attrdef ad ON (a.attrelid=ad.adrelid AND a.attnum = ad.adnum)
LEFT OUTER JOIN pg_catalog.pg_description dsc ON (c.oid=dsc.objoid AND a.attnum = dsc.objsubid)
LEFT OUTER JOIN pg_depend dep on dep.refobjid = a.attrelid AND dep.deptype = 'i' and dep.refobjsubid = a.attnum
  and dep.classid = dep.refclassid
WHERE NOT a.attisdropped AND c.relkind not in ('i','I','c') AND c.oid='events'::regclass AND attnum > 0 ORDER BY a.attnum

-- DBeaver: constraints
SELECT c.conname, c.contype, c.conkey, t.relname as tabrelname, rt.relnamespace as refnamespace,
  case when c.contype='c' then "substring"(pg_get_constraintdef(c.oid), 7) else null end consrc_copy
FROM pg_catalog.pg_constraint c INNER JOIN pg_catalog.pg_class t ON t.oid=c.conrelid
LEFT OUTER JOIN pg_catalog.pg_class rt ON rt.oid=c.confrelid WHERE t.relnamespace = 2200 ORDER BY 1

-- DBeaver: indexes
SELECT i.indkey as keys, i.indisunique, c.relname, tc.relname as tabrelname, pg_catalog.pg_get_expr(i.indpred, i.indrelid) as pred_expr
FROM pg_catalog.pg_index i INNER JOIN pg_catalog.pg_class c ON c.oid=i.indexrelid
INNER JOIN pg_catalog.pg_class tc ON tc.oid=i.indrelid WHERE i.indrelid='projections.departures'::regclass ORDER BY tabrelname, c.relname

-- DBeaver: keywords
select string_agg(word, ',' order by word) from pg_catalog.pg_get_keywords() where word <> ALL ('{a,abs,absolute,action}'::text[])

-- the console: tables
SELECT table_schema, table_name, column_name, data_type, is_nullable, numeric_precision, datetime_precision
FROM information_schema.columns WHERE table_schema NOT IN ('pg_catalog','information_schema')
ORDER BY table_schema, table_name, ordinal_position

-- correlated subqueries in the select list
SELECT c.oid::regclass::text, (SELECT count(*) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0),
  ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum DESC LIMIT 2 OFFSET 1),
  EXISTS (SELECT 1 FROM pg_index WHERE indrelid = c.oid AND NOT indisprimary)
FROM pg_class c WHERE relname LIKE 'depart_res%' ORDER BY 1

-- conditions of an outer join, in ON and in WHERE
SELECT c.relname, i.indnatts FROM pg_class c LEFT JOIN pg_index i ON i.indexrelid = c.oid AND i.indnatts > 1
WHERE c.relnamespace = 'projections'::regnamespace AND c.relname ~ '^dep' AND i.indisunique IS NOT TRUE
ORDER BY 2 DESC NULLS LAST, 1

-- groups
SELECT data_type, count(*), count(DISTINCT table_name), min(column_name), sum(ordinal_position),
  count(*) FILTER (WHERE is_nullable = 'NO'), bool_or(is_nullable = 'NO'), array_agg(DISTINCT table_name::text)
FROM information_schema.columns WHERE table_schema = 'public' GROUP BY 1 HAVING count(*) > 1 ORDER BY count(*) DESC, 1

-- an aggregate of no rows
SELECT count(*), max(relname) FROM pg_class WHERE false

-- NULL in lists
SELECT 1 IN (2, NULL), 1 NOT IN (2, NULL), 1 IN (1, NULL), NULL = ANY ('{}'::int[]), NULL AND false, NULL OR false,
  1 <> ALL (ARRAY[2, 3]), NULL IS DISTINCT FROM 1 AND false, 7 / -2, 2 BETWEEN 1 AND 3 FROM pg_database LIMIT 1

-- sets and row numbers
SELECT indexrelid::regclass, indkey[0], indkey::int2[], unnest(indkey), generate_subscripts(indkey, 1),
  row_number() OVER (PARTITION BY indrelid ORDER BY indnatts DESC), pg_get_indexdef(indexrelid)
FROM pg_index WHERE indrelid = 'departures'::regclass ORDER BY indnatts, 5

-- recursion, USING and LATERAL
WITH RECURSIVE numbers (attnum) AS (SELECT 1 UNION ALL SELECT attnum + 2 FROM numbers WHERE attnum < 5)
SELECT attnum, attname, letter, n FROM numbers JOIN pg_attribute USING (attnum),
  LATERAL unnest(string_to_array(attname, '_')) WITH ORDINALITY AS u (letter, n)
WHERE attrelid = 'departures'::regclass ORDER BY 1, 4

-- groups by an expression
SELECT length(relname), count(*) FROM pg_class WHERE relnamespace = 2200 GROUP BY length(relname) ORDER BY length(relname)

-- groups of names
SELECT upper(relname), relname::varchar, relkind::text, max(relnamespace) FROM pg_class WHERE relnamespace = 2200
GROUP BY relname, relkind ORDER BY 1

-- names of columns
SELECT trim(relname), substring(relname, 2, 2), substr(relname, 2), 'a'::char, 'char'::regtype::oid, relname::text::varchar,
  CASE WHEN true THEN 1 END::text, CASE WHEN true THEN 'a' ELSE relname::text END
FROM pg_class WHERE oid = 'events'::regclass

-- objects that do not exist
SELECT has_table_privilege(1::oid, 'select'), has_column_privilege('events', 99::int2, 'select'), pg_type_is_visible(1),
  format_type(1, NULL), to_regclass('nothing'), to_regtype('nothing')

-- definitions of indexes
SELECT pg_get_indexdef(oid, 0, true), pg_get_indexdef(oid, 0, false) FROM pg_class WHERE relname = 'departures_pkey' ORDER BY 1

-- regular expressions
SELECT relname, relname ~ '^(?:\w+)_[a-p]{2}ey$', relname ~* 'DELAY\_', relname ~ '[a&&b]', substring(relname, '_.'),
  'É' ILIKE 'é', 'é' ~ '\w' FROM pg_class
WHERE relnamespace = 'projections'::regnamespace ORDER BY 1

-- psqlODBC: SQLTables
select relname, nspname, relkind from pg_catalog.pg_class c, pg_catalog.pg_namespace n
where relkind in ('r', 'v', 'm', 'f', 'p') and nspname not in ('pg_catalog', 'information_schema', 'pg_toast', 'pg_temp_1')
  and n.oid operator(pg_catalog.=) relnamespace order by nspname, relname

-- psqlODBC: SQLColumns
select n.nspname, c.relname, a.attname, a.atttypid, t.typname, a.attnum, a.attlen, a.atttypmod, a.attnotnull, c.relhasrules,
  c.relkind, c.oid > 0, pg_get_expr(d.adbin, d.adrelid), case t.typtype when 'd' then t.typbasetype else 0 end, t.typtypmod, 0,
  attidentity, c.relhassubclass
from (((pg_catalog.pg_class c inner join pg_catalog.pg_namespace n
    on n.oid = c.relnamespace and c.relname like E'departures' and n.nspname like E'public')
  inner join pg_catalog.pg_attribute a
    on (not a.attisdropped) and a.attnum operator(pg_catalog.>) 0 and a.attrelid operator(pg_catalog.=) c.oid)
  inner join pg_catalog.pg_type t on t.oid operator(pg_catalog.=) a.atttypid)
left outer join pg_attrdef d on a.atthasdef and d.adrelid operator(pg_catalog.=) a.attrelid and d.adnum operator(pg_catalog.=) a.attnum
order by n.nspname, c.relname, attnum

-- psqlODBC: SQLPrimaryKeys
select ta.attname, ia.attnum, ic.relname, n.nspname, tc.relname
from pg_catalog.pg_attribute ta, pg_catalog.pg_attribute ia, pg_catalog.pg_class tc, pg_catalog.pg_index i,
  pg_catalog.pg_namespace n, pg_catalog.pg_class ic
where tc.relname = E'departures' AND n.nspname = E'public' AND tc.oid = i.indrelid AND n.oid = tc.relnamespace
  AND i.indisprimary = 't' AND ia.attrelid = i.indexrelid AND ta.attrelid = i.indrelid AND ta.attnum = i.indkey[ia.attnum-1]
  AND (NOT ta.attisdropped) AND (NOT ia.attisdropped) AND ic.oid = i.indexrelid
order by ia.attnum

-- psqlODBC: SQLStatistics
select c.relname, i.indkey, i.indisunique, i.indisclustered, a.amname, c.relhasrules, n.nspname, 0, i.indoption
from pg_catalog.pg_index i, pg_catalog.pg_class c, pg_catalog.pg_class d, pg_catalog.pg_am a, pg_catalog.pg_namespace n
where d.relname = 'departures' and n.nspname = 'public' and n.oid = d.relnamespace and d.oid = i.indrelid
  and i.indexrelid = c.oid and c.relam = a.oid
order by i.indisprimary desc, i.indisunique, n.nspname, c.relname

-- psqlODBC: large objects
select oid, typbasetype from pg_type where typname = 'lo'

-- DuckDB: version
SELECT version() LIKE 'PostgreSQL 15.%', (SELECT COUNT(*) FROM pg_settings WHERE name LIKE 'rds%')

-- DuckDB: columns and keys
SELECT pg_namespace.oid AS namespace_id, relname, relpages * 0 AS relpages, attname, pg_type.typname type_name,
  atttypmod type_modifier, attnum, pg_attribute.attnotnull AS notnull, NULL constraint_id, NULL constraint_type,
  NULL constraint_key, type_ns.nspname AS type_schema, col_desc.description AS column_comment
FROM pg_class JOIN pg_namespace ON relnamespace = pg_namespace.oid JOIN pg_attribute ON pg_class.oid=pg_attribute.attrelid
JOIN pg_type ON atttypid=pg_type.oid JOIN pg_namespace type_ns ON pg_type.typnamespace = type_ns.oid
LEFT JOIN pg_description col_desc ON col_desc.objoid=pg_class.oid AND col_desc.objsubid=pg_attribute.attnum
WHERE attnum > 0 AND relkind IN ('r', 'v', 'm', 'f', 'p') AND pg_namespace.nspname='public'
UNION ALL
SELECT pg_namespace.oid AS namespace_id, relname, NULL relpages, NULL attname, NULL type_name, NULL type_modifier, NULL attnum,
  NULL AS notnull, pg_constraint.contypid AS constraint_id, contype AS constraint_type, conkey AS constraint_key,
  NULL AS type_schema, NULL AS column_comment
FROM pg_class JOIN pg_namespace ON relnamespace = pg_namespace.oid JOIN pg_constraint ON (pg_class.oid=pg_constraint.conrelid)
WHERE relkind IN ('r', 'v', 'm', 'f', 'p') AND contype IN ('p', 'u') AND pg_namespace.nspname='public'
ORDER BY namespace_id, relname, attnum, constraint_id

-- DuckDB: dimensions of arrays
SELECT attname, attndims FROM pg_attribute WHERE attrelid = 'events'::regclass AND attnum > 0 ORDER BY attnum

-- DuckDB: enums
SELECT n.oid, enumtypid, typname, enumlabel FROM pg_enum e JOIN pg_type t ON e.enumtypid = t.oid
JOIN pg_namespace AS n ON (typnamespace=n.oid) ORDER BY n.oid, enumtypid, enumsortorder

-- DuckDB: composite types
SELECT n.oid, t.typrelid AS id, t.typname as type, pg_attribute.attname, sub_type.typname
FROM pg_type t JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace JOIN pg_class ON pg_class.oid = t.typrelid
JOIN pg_attribute ON attrelid=t.typrelid JOIN pg_type sub_type ON (pg_attribute.atttypid=sub_type.oid)
WHERE pg_class.relkind = 'c' AND t.typtype='c' ORDER BY n.oid, t.oid, attrelid, attnum

-- DuckDB: indexes
SELECT pg_namespace.oid, tablename, indexname FROM pg_indexes JOIN pg_namespace ON (schemaname=nspname)
WHERE nspname = 'public' ORDER BY pg_namespace.oid, indexname

-- Django: columns of indexes
SELECT c.relname, array_agg(attr.attname ORDER BY arridx), array_agg(CASE (option & 1) WHEN 1 THEN 'DESC' ELSE 'ASC' END ORDER BY arridx)
FROM (SELECT * FROM pg_index i, unnest(i.indkey, i.indoption) WITH ORDINALITY koi(key, option, arridx)) idx
LEFT JOIN pg_class c ON idx.indexrelid = c.oid LEFT JOIN pg_attribute attr ON attr.attrelid = idx.indrelid AND attr.attnum = idx.key
WHERE idx.indrelid = 'departures'::regclass GROUP BY 1 ORDER BY 1

-- arrays of different lengths side by side
SELECT * FROM unnest(ARRAY[1], NULL::text[], ARRAY['a', 'b']) WITH ORDINALITY AS u (number) ORDER BY ordinality

-- the catalog joined with data
SELECT e.type, c.relname, count(*) FROM events e JOIN pg_catalog.pg_class c ON c.relname > e.stream
WHERE pg_catalog.pg_table_is_visible(c.oid) AND c.relname LIKE 'str%' AND NOT EXISTS (SELECT FROM departures)
GROUP BY 1, 2 ORDER BY 1, 2

-- windows, DISTINCT ON and full joins
SELECT DISTINCT ON (relkind) relkind, pg_catalog.pg_class.relname, rank() OVER (ORDER BY relname DESC), indnatts
FROM pg_class FULL JOIN pg_index ON indexrelid = oid WHERE relnamespace = 2200 ORDER BY relkind, relname

-- vectors start at 0
SELECT indkey, indkey[0], indkey[2], indkey[1:], indkey[:0], (indkey::int2[])[0], indkey::int4[]::text, indkey::text,
  array_lower(indkey, 1), array_upper(indkey::int2[], 1), array_length(indkey, 1), array_to_string(indkey, '+'),
  array_position(indkey, 3::int2), 3 = ANY (indkey), indkey = '2 3', indoption[0] & 1::int2, indoption[0] | 2, indcollation[0]
FROM pg_index WHERE indrelid = 'departures'::regclass ORDER BY indnatts

-- elements with their numbers
SELECT (expanded.key).x, (expanded.key).n, number, key::text, element.*
FROM (SELECT information_schema._pg_expandarray(indkey) AS key, (information_schema._pg_expandarray(indkey)).n AS number
  FROM pg_index WHERE indrelid = 'departures'::regclass) expanded,
  information_schema._pg_expandarray('{7}'::int2[]) element
ORDER BY 1

-- names of objects are compared as numbers and written as names
SELECT t, t::oid, t::text, t::int, concat(t, '!'), format('%s %I', t, t), to_json(t), to_json(t::oid), ARRAY[t, 25]::text,
  array_to_string(ARRAY[t], ''), '' || t, coalesce(t, 0::oid), CASE WHEN true THEN t ELSE 0::oid END, t = 23, pg_typeof(t)
FROM unnest('{int4, "timestamp with time zone", bool, 1009}'::regtype[]) t ORDER BY 2

-- names of objects from text
SELECT name::regclass::text, to_regclass(name)::text, 'array_in'::regproc, 'public'::regnamespace, 0::regclass, 1::regclass,
  to_regnamespace('nothing'), to_regrole('nothing'), 'events'::regclass IN ('streams', 'events')
FROM (VALUES ('public.events'), ('PROJECTIONS."departures"'), ('pg_catalog.pg_class')) names (name) ORDER BY 1

-- types of strings
SELECT repeat('é', 40)::name, 'abc'::"char", ''::"char", 'abc'::varchar(2), true::varchar, 'a'::name = 'a'::varchar,
  'r'::"char" IN ('row', 'x'), '12'::name::int, nullif('a'::name, 'b'), pg_typeof(current_user), pg_typeof(NULL),
  current_schemas(true), ARRAY['a'] || NULL::text[] || ARRAY['b'], 16777217::float4, array_to_string(ARRAY[true], ',')

-- TypeORM: types with quotes and a schema
SELECT '"pg_catalog"."text"'::regtype, 'PG_CATALOG . "_int8"'::regtype, '"char"'::regtype, 'pg_catalog.char'::regtype,
  'char'::regtype, to_regtype('"TEXT"'), to_regtype('"integer"'), to_regtype('pg_catalog.integer'), to_regtype('public.text')

-- JDBC and Ibis: temporary schemas
SELECT pg_my_temp_schema(), pg_is_other_temp_schema(2200), pg_char_to_encoding('UTF8')

-- Sequelize: tables by their statistics
SELECT schemaname, relname, relid::regclass FROM pg_statio_all_tables WHERE relname = 'departures' ORDER BY 1

-- Drizzle: indexes by their statistics
SELECT relid::regclass, indexrelid::regclass, schemaname, relname, indexrelname FROM pg_stat_user_indexes
WHERE relname = 'departures' ORDER BY schemaname, indexrelname

-- pgcli: the types of functions
SELECT 'trigger'::regtype, count(coalesce(proallargtypes::regtype[], proargtypes::regtype[])::text[]) FROM pg_proc
WHERE pronamespace = 2200

-- jOOQ: domains
SELECT name, information_schema._pg_char_max_length(id, -1), information_schema._pg_numeric_precision(id, -1),
  information_schema._pg_numeric_scale(id, -1), information_schema._pg_datetime_precision(id, -1),
  array_append(NULL::text[], name), array_append(ARRAY[name], NULL)
FROM unnest('{int2,int4,int8,float4,float8,numeric,varchar,date,time,timestamp,timestamptz,interval}'::text[]) name,
  LATERAL (SELECT name::regtype::oid) t (id) ORDER BY name

-- psqlODBC: functions that may be called
SELECT has_function_privilege(oid, 'EXECUTE') FROM pg_proc WHERE proname = 'textin'

-- what the caller may do
SELECT has_table_privilege('events', 'select'), has_table_privilege(current_user, 'events'::regclass, 'SELECT'),
  has_column_privilege('events', 'stream', 'select'), has_schema_privilege(2200, 'usage'),
  has_database_privilege(current_database(), 'connect'), pg_is_in_recovery(), getdatabaseencoding(),
  obj_description('events'::regclass, 'pg_type')

-- variables
SELECT current_setting('application_name'), set_config('application_name', 'a', true), set_config('TimeZone', 'UTC', false)
