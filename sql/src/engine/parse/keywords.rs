//! The keywords that PostgreSQL 15 does not accept as names. The parser's own lists are a compromise
//! between many databases.

/// Without quotes, these name no table and no column. They can still follow a period, or the `AS` of
/// a result column.
const RESERVED: &str = "all analyse analyze and any array as asc asymmetric authorization binary both \
    case cast check collate collation column concurrently constraint create cross current_catalog \
    current_date current_role current_schema current_time current_timestamp current_user default \
    deferrable desc distinct do else end except false fetch for foreign freeze from full grant group \
    having ilike in initially inner intersect into is isnull join lateral leading left like limit \
    localtime localtimestamp natural not notnull null offset on only or order outer overlaps placing \
    primary references returning right select session_user similar some symmetric table tablesample \
    then to trailing true union unique user using variadic verbose when where window with";

/// These name a result column only after `AS`, because they could continue the expression.
const NEED_AS: &str = "array as char character create day except fetch filter for from grant group \
    having hour intersect into isnull limit minute month notnull offset on order over overlaps \
    precision returning second to union varying where window with within without year";

const INTERVAL_UNITS: &str = "year month day hour minute second";

pub(crate) fn is_reserved(word: &str) -> bool {
    is_among(RESERVED, word)
}

pub(super) fn needs_as(word: &str) -> bool {
    is_among(NEED_AS, word)
}

/// True for the words that can follow the string in `INTERVAL '1' DAY`.
pub(crate) fn is_interval_unit(word: &str) -> bool {
    is_among(INTERVAL_UNITS, word)
}

fn is_among(keywords: &str, word: &str) -> bool {
    keywords
        .split(' ')
        .any(|keyword| keyword.eq_ignore_ascii_case(word))
}
