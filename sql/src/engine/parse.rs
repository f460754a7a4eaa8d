//! Parses statements with `sqlparser`, corrected where its grammar differs from PostgreSQL's.
//!
//! The size and the depth of a syntax tree are limited before it is built, because code that walks
//! or drops the tree is recursive.

pub(super) mod keywords;
mod lexical;

use std::any::TypeId;

use sqlparser::ast::{Expr, Statement, TrimWhereField, UnaryOperator};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::{Keyword, RESERVED_FOR_COLUMN_ALIAS, RESERVED_FOR_TABLE_ALIAS};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use super::error::{Error, Result, code};

/// Enough for a list of 50,000 values.
const TOKENS_MAX: usize = 100_100;
/// Each operator or keyword can add a level to the tree without a bracket.
const OPERATORS_MAX: usize = 10_000;
const BRACKETS_MAX: usize = 64;
const RECURSION_MAX: usize = 256;

const LIMIT_HINT: &str = "Write either FETCH FIRST 10 ROWS ONLY or LIMIT 10.";

/// Parses exactly one statement, which may end with semicolons.
pub(crate) fn parse_one(sql: &str) -> Result<Statement> {
    let dialect = Grammar::default();
    let tokens = Tokenizer::new(&dialect, sql)
        .tokenize_with_location()
        .map_err(ParserError::from)?;
    lexical::check(sql, &tokens)?;
    let tokens = rewrite(tokens);
    check_size(&tokens)?;
    check_as_of(&tokens)?;
    check_fetch(&tokens)?;
    check_one_limit(&tokens)?;
    check_only(&tokens)?;

    let mut parser = Parser::new(&dialect)
        .with_recursion_limit(RECURSION_MAX)
        .with_tokens_with_locations(tokens);
    let statement = parser.parse_statement()?;
    while parser.consume_token(&Token::SemiColon) {}
    if parser.peek_token_ref().token != Token::EOF {
        parser.expected::<()>("end of statement", parser.peek_token())?;
    }
    Ok(statement)
}

pub(crate) fn too_complex(reason: impl std::fmt::Display) -> Error {
    Error::new(
        code::TOO_COMPLEX,
        format!("the statement is too complex: {reason}"),
    )
}

impl From<ParserError> for Error {
    fn from(error: ParserError) -> Self {
        match error {
            ParserError::RecursionLimitExceeded => too_complex("it is nested too deeply"),
            ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
                Error::new(code::SYNTAX_ERROR, format!("syntax error: {message}"))
            }
        }
    }
}

/// Rejects `AS OF` after an alias, for which the parser would name words that the user did not write.
fn check_as_of(tokens: &[TokenWithSpan]) -> Result<()> {
    for window in tokens.windows(4) {
        let [before_name, _, first, second] =
            [0, 1, 2, 3].map(|index| keyword_of(&window[index].token));
        let is_as_of = first == Keyword::FOR && second == Keyword::SYSTEM_TIME;
        let follows_two_words = window[..2]
            .iter()
            .all(|word| matches!(word.token, Token::Word(_)));
        let follows_table = matches!(before_name, Keyword::FROM | Keyword::JOIN | Keyword::TABLE);
        if is_as_of && follows_two_words && !follows_table {
            let message = "syntax error: AS OF must directly follow the name of a table";
            return Err(Error::new(code::SYNTAX_ERROR, message)
                .with_hint("Put the alias last: FROM events AS OF 100 e."));
        }
    }
    Ok(())
}

/// Rejects `FROM ONLY events`, which the parser would take for a table and its alias.
fn check_only(tokens: &[TokenWithSpan]) -> Result<()> {
    for pair in tokens.windows(2) {
        let previous = &pair[0].token;
        let is_expected = *previous == Token::Period
            || matches!(
                keyword_of(previous),
                Keyword::ROW | Keyword::ROWS | Keyword::AS
            );
        if keyword_of(&pair[1].token) == Keyword::ONLY && !is_expected {
            return Err(Error::unsupported("ONLY in this place"));
        }
    }
    Ok(())
}

/// Rejects the `FETCH` clauses of other databases. The parser does not record which words were left out.
fn check_fetch(tokens: &[TokenWithSpan]) -> Result<()> {
    let keywords: Vec<_> = tokens
        .iter()
        .map(|token| keyword_of(&token.token))
        .collect();
    for index in 1..tokens.len() {
        let is_name =
            keywords[index - 1] == Keyword::AS || tokens[index - 1].token == Token::Period;
        if keywords[index] == Keyword::FETCH && !is_name && !is_fetch_clause(&keywords, index) {
            return Err(
                Error::new(code::SYNTAX_ERROR, "syntax error at or near \"FETCH\"")
                    .with_hint(LIMIT_HINT),
            );
        }
    }
    Ok(())
}

/// Rejects a query with two of `LIMIT` and `FETCH`. The parser would ignore a `LIMIT ALL` among them.
fn check_one_limit(tokens: &[TokenWithSpan]) -> Result<()> {
    let mut has_limit = false;
    let mut enclosing = Vec::new();
    for pair in tokens.windows(2) {
        let [previous, token] = [&pair[0].token, &pair[1].token];
        let is_name = keyword_of(previous) == Keyword::AS || *previous == Token::Period;
        match (token, keyword_of(token)) {
            (Token::LParen, _) => enclosing.push(std::mem::take(&mut has_limit)),
            (Token::RParen, _) => has_limit = enclosing.pop().unwrap_or_default(),
            (_, Keyword::LIMIT | Keyword::FETCH) if !is_name => {
                if has_limit {
                    let message = format!("syntax error at or near \"{token}\"");
                    return Err(Error::new(code::SYNTAX_ERROR, message).with_hint(LIMIT_HINT));
                }
                has_limit = true;
            }
            _ => {}
        }
    }
    Ok(())
}

/// True if a complete `FETCH` clause starts at this index.
fn is_fetch_clause(keywords: &[Keyword], start: usize) -> bool {
    use Keyword::{FIRST, NEXT, ONLY, ROW, ROWS, WITH};

    matches!(
        keywords[start + 1..],
        [FIRST | NEXT, ROW | ROWS, ONLY | WITH, ..]
            | [FIRST | NEXT, _, ROW | ROWS, ONLY | WITH, ..]
    )
}

fn keyword_of(token: &Token) -> Keyword {
    match token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

/// Returns the text of a word without quotes, or an empty string for another token.
fn bare_word(token: &Token) -> &str {
    match token {
        Token::Word(word) if word.quote_style.is_none() => &word.value,
        _ => "",
    }
}

fn check_size(tokens: &[TokenWithSpan]) -> Result<()> {
    if tokens.len() > TOKENS_MAX {
        return Err(too_complex(format!("it has more than {TOKENS_MAX} tokens"))
            .with_hint("Pass a long list as an array: x = ANY($1)."));
    }
    if bracket_depth(tokens) > BRACKETS_MAX {
        return Err(too_complex(format!(
            "it has more than {BRACKETS_MAX} levels of brackets"
        )));
    }
    let operators = tokens.iter().filter(|token| may_add_level(&token.token));
    if operators.count() > OPERATORS_MAX {
        return Err(too_complex(format!(
            "it has more than {OPERATORS_MAX} operators and keywords"
        )));
    }
    Ok(())
}

fn bracket_depth(tokens: &[TokenWithSpan]) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    for token in tokens {
        match token.token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// True for operators and keywords, and for `]`: `int[][][]` nests without nested brackets.
fn may_add_level(token: &Token) -> bool {
    match token {
        Token::LParen | Token::RParen | Token::LBracket | Token::Comma => false,
        Token::Number(_, _) | Token::SingleQuotedString(_) | Token::Placeholder(_) => false,
        Token::Word(word) => word.keyword != Keyword::NoKeyword,
        _ => true,
    }
}

/// Removes white space, and spells out the short forms that the parser would take for aliases.
fn rewrite(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let token_at = |index: usize| tokens.get(index).map_or(&Token::EOF, |token| &token.token);

    let mut rewritten = Vec::with_capacity(tokens.len());
    for (index, TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        let previous = token_at(index.wrapping_sub(1));
        let spelled = spell_out(previous, token, [token_at(index + 1), token_at(index + 2)]);
        rewritten.extend(
            spelled
                .into_iter()
                .map(|token| TokenWithSpan::new(token, *span)),
        );
    }
    rewritten
}

/// Returns the tokens that the parser gets in place of one.
fn spell_out(previous: &Token, token: &Token, following: [&Token; 2]) -> Vec<Token> {
    let is_word = |token: &Token, word: &str| bare_word(token).eq_ignore_ascii_case(word);
    let is_name = is_word(previous, "AS") || *previous == Token::Period;
    if is_word(token, "ISNULL") && !is_name {
        return ["IS", "NULL"].map(Token::make_keyword).into();
    }
    // Superset's parser prints `FOR SYSTEM_TIME` as `FOR TIMESTAMP`.
    if is_word(previous, "FOR") && is_word(token, "TIMESTAMP") && is_word(following[0], "AS") {
        return vec![Token::make_keyword("SYSTEM_TIME")];
    }
    let is_as_of =
        is_word(token, "AS") && is_word(following[0], "OF") && starts_value(following[1]);
    if is_as_of && !is_word(previous, "SYSTEM_TIME") && !is_word(previous, "TIMESTAMP") {
        return ["FOR", "SYSTEM_TIME", "AS"].map(Token::make_keyword).into();
    }
    if let Token::CustomBinaryOperator(symbol) = token
        && let Some(parts) = split_sign(symbol)
    {
        return parts.into();
    }
    vec![token.clone()]
}

/// Splits `>=-` or `->>-`, where the tokenizer takes the sign of a number for a part of the operator.
fn split_sign(symbol: &str) -> Option<[Token; 2]> {
    let operators = [
        Token::Arrow,
        Token::LongArrow,
        Token::Gt,
        Token::GtEq,
        Token::Lt,
        Token::LtEq,
        Token::Neq,
    ];
    for operator in operators {
        for sign in [Token::Minus, Token::Plus] {
            if symbol == format!("{operator}{sign}") {
                return Some([operator, sign]);
            }
        }
    }
    None
}

/// Distinguishes `AS OF value` from an alias named `of`.
fn starts_value(token: &Token) -> bool {
    match token {
        Token::Comma | Token::RParen | Token::SemiColon | Token::EOF => false,
        Token::Word(word) => {
            !RESERVED_FOR_COLUMN_ALIAS.contains(&word.keyword)
                && !RESERVED_FOR_TABLE_ALIAS.contains(&word.keyword)
        }
        _ => true,
    }
}

/// The PostgreSQL dialect with `FOR SYSTEM_TIME AS OF` and with PostgreSQL's precedences.
#[derive(Debug, Default)]
struct Grammar(PostgreSqlDialect);

macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)+) => {
        $(fn $name(&self, $($argument: $type),*) -> $result {
            self.0.$name($($argument),*)
        })+
    };
}

impl Dialect for Grammar {
    forward! {
        fn dialect() -> TypeId;
        fn identifier_quote_style(identifier: &str) -> Option<char>;
        fn is_delimited_identifier_start(character: char) -> bool;
        fn is_identifier_start(character: char) -> bool;
        fn is_identifier_part(character: char) -> bool;
        fn is_custom_operator_part(character: char) -> bool;
        fn is_reserved_for_identifier(keyword: Keyword) -> bool;
        fn prec_value(precedence: Precedence) -> u8;
        fn allow_extract_custom() -> bool;
        fn allow_extract_single_quotes() -> bool;
        fn supports_array_typedef_with_brackets() -> bool;
        fn supports_bitwise_shift_operators() -> bool;
        fn supports_comma_separated_trim() -> bool;
        fn supports_comment_on() -> bool;
        fn supports_cte_materialization() -> bool;
        fn supports_empty_projections() -> bool;
        fn supports_explain_with_utility_options() -> bool;
        fn supports_filter_during_aggregation() -> bool;
        fn supports_geometric_types() -> bool;
        fn supports_group_by_expr() -> bool;
        fn supports_interval_options() -> bool;
        fn supports_listen_notify() -> bool;
        fn supports_nested_comments() -> bool;
        fn supports_notnull_operator() -> bool;
        fn supports_string_escape_constant() -> bool;
        fn supports_tilde_like_match_operator() -> bool;
        fn supports_unicode_string_literal() -> bool;
    }

    fn supports_table_versioning(&self) -> bool {
        true
    }

    /// In `'{1}'::int ARRAY`, the last word is no alias.
    fn is_select_item_alias(&self, explicit: bool, keyword: &Keyword, parser: &mut Parser) -> bool {
        let needs_as = keywords::needs_as(bare_word(&parser.get_current_token().token));
        explicit || (!needs_as && self.0.is_select_item_alias(explicit, keyword, parser))
    }

    fn is_table_factor_alias(
        &self,
        explicit: bool,
        keyword: &Keyword,
        parser: &mut Parser,
    ) -> bool {
        let is_reserved = keywords::is_reserved(bare_word(&parser.get_current_token().token));
        !is_reserved && self.0.is_table_factor_alias(explicit, keyword, parser)
    }

    /// Pattern operators bind more tightly than comparisons: `a ~ b || c` is `(a ~ b) || c`.
    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        match &parser.peek_token_ref().token {
            Token::Tilde
            | Token::TildeAsterisk
            | Token::ExclamationMarkTilde
            | Token::ExclamationMarkTildeAsterisk
            | Token::DoubleTilde
            | Token::DoubleTildeAsterisk
            | Token::ExclamationMarkDoubleTilde
            | Token::ExclamationMarkDoubleTildeAsterisk => {}
            Token::Word(word) if word.keyword == Keyword::OPERATOR => {}
            _ => return self.0.get_next_precedence(parser),
        }
        Some(Ok(self.prec_value(Precedence::PgOther)))
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        let [first, second, third] = parser.peek_tokens_ref().map(|token| &token.token);
        // A sign binds more tightly than `^`: `-2 ^ 2` is 4.
        let sign_precedence = self.prec_value(Precedence::AtTz);
        Some(match (first, keyword_of(first)) {
            (Token::Minus, _) => parse_unary(parser, UnaryOperator::Minus, sign_precedence),
            (Token::Plus, _) => parse_unary(parser, UnaryOperator::Plus, sign_precedence),
            // The parser would make `NOT EXISTS` bind more tightly than any other `NOT`.
            (_, Keyword::NOT) if keyword_of(second) == Keyword::EXISTS => parse_unary(
                parser,
                UnaryOperator::Not,
                self.prec_value(Precedence::UnaryNot),
            ),
            // The parser would drop the precision of `INTERVAL (0) '1.5 seconds'`, or a unit there.
            (_, Keyword::INTERVAL)
                if *second == Token::LParen || keywords::is_interval_unit(bare_word(second)) =>
            {
                parser.expected_ref("a string", parser.peek_nth_token_ref(1))
            }
            (_, Keyword::SUBSTRING | Keyword::SUBSTR) if *second == Token::LParen => {
                parse_substring(parser)
            }
            (_, Keyword::TRIM) => match keyword_of(third) {
                Keyword::LEADING if *second == Token::LParen => {
                    parse_trim(parser, TrimWhereField::Leading)
                }
                Keyword::TRAILING if *second == Token::LParen => {
                    parse_trim(parser, TrimWhereField::Trailing)
                }
                _ => return None,
            },
            _ => return None,
        })
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        let is_not_null = parser
            .peek_tokens_ref()
            .map(|token| keyword_of(&token.token))
            == [Keyword::NOT, Keyword::NULL];
        if is_not_null || !self.may_follow(left, precedence) {
            return Some(parser.expected_ref("the end of the expression", parser.peek_token_ref()));
        }
        parse_is_distinct(parser, left, precedence)
    }
}

impl Grammar {
    /// True if an operator of this precedence may take `left` as its operand, without brackets.
    ///
    /// PostgreSQL does not chain these tests.
    fn may_follow(&self, left: &Expr, precedence: u8) -> bool {
        let limit = match left {
            Expr::IsDistinctFrom(_, _) | Expr::IsNotDistinctFrom(_, _) => Precedence::Is,
            Expr::Between {
                expr: _,
                negated: _,
                low: _,
                high: _,
            } => Precedence::Between,
            Expr::Like {
                negated: _,
                any: _,
                expr: _,
                pattern: _,
                escape_char: _,
            }
            | Expr::ILike {
                negated: _,
                any: _,
                expr: _,
                pattern: _,
                escape_char: _,
            } => Precedence::Like,
            _ => return true,
        };
        precedence < self.prec_value(limit)
    }
}

fn parse_unary(
    parser: &mut Parser,
    op: UnaryOperator,
    precedence: u8,
) -> Result<Expr, ParserError> {
    parser.advance_token();
    let expr = Box::new(parser.parse_subexpr(precedence)?);
    Ok(Expr::UnaryOp { op, expr })
}

/// Parses `trim(LEADING ...)`. The parser forgets the side if the arguments have a comma.
fn parse_trim(parser: &mut Parser, side: TrimWhereField) -> Result<Expr, ParserError> {
    parser.advance_token();
    let mut call = parser.parse_trim_expr()?;
    if let Expr::Trim {
        trim_where,
        trim_what: _,
        expr: _,
        trim_characters: _,
    } = &mut call
    {
        *trim_where = Some(side);
    }
    Ok(call)
}

/// Parses `substring(...)`. The parser would let commas and keywords be mixed.
fn parse_substring(parser: &mut Parser) -> Result<Expr, ParserError> {
    let shorthand = keyword_of(&parser.next_token().token) == Keyword::SUBSTR;
    parser.expect_token(&Token::LParen)?;
    let expr = Box::new(parser.parse_expr()?);
    let has_commas = parser.peek_token_ref().token == Token::Comma;
    let substring_from = parse_operand(parser, has_commas, Keyword::FROM)?;
    let substring_for = parse_operand(parser, has_commas, Keyword::FOR)?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Substring {
        expr,
        substring_from,
        substring_for,
        special: has_commas,
        shorthand,
    })
}

/// Parses an optional argument, which follows either a comma or a keyword.
fn parse_operand(
    parser: &mut Parser,
    has_commas: bool,
    keyword: Keyword,
) -> Result<Option<Box<Expr>>, ParserError> {
    let is_present = if has_commas {
        parser.consume_token(&Token::Comma)
    } else {
        parser.parse_keyword(keyword)
    };
    if !is_present {
        return Ok(None);
    }
    Ok(Some(Box::new(parser.parse_expr()?)))
}

/// Parses `IS DISTINCT FROM`, if it is next. Its right operand ends before `AND` and `OR`.
fn parse_is_distinct(
    parser: &mut Parser,
    left: &Expr,
    precedence: u8,
) -> Option<Result<Expr, ParserError>> {
    use Keyword::{DISTINCT, FROM, IS, NOT};

    let build = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
        Expr::IsDistinctFrom
    } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
        Expr::IsNotDistinctFrom
    } else {
        return None;
    };
    let right = parser.parse_subexpr(precedence);
    Some(right.map(|right| build(Box::new(left.clone()), Box::new(right))))
}
