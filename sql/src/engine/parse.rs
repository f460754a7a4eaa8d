//! Parses statements with `sqlparser`, corrected where its grammar differs from PostgreSQL's.
//!
//! The size and the depth of a syntax tree are limited before it is built, because code that walks
//! or drops the tree is recursive.

use std::any::TypeId;

use sqlparser::ast::{Expr, Statement, UnaryOperator};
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

/// Parses exactly one statement, which may end with semicolons.
pub(crate) fn parse_one(sql: &str) -> Result<Statement> {
    let dialect = Grammar::default();
    let tokens = Tokenizer::new(&dialect, sql)
        .tokenize_with_location()
        .map_err(ParserError::from)?;
    let tokens = rewrite(tokens);
    check_escape(&tokens)?;
    check_size(&tokens)?;
    check_as_of(&tokens)?;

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

/// Rejects an operator after `ESCAPE '/'`, which the parser would apply to the result of `LIKE`.
fn check_escape(tokens: &[TokenWithSpan]) -> Result<()> {
    for [keyword, escape, next] in tokens.array_windows() {
        let is_clause =
            matches!(&keyword.token, Token::Word(word) if word.keyword == Keyword::ESCAPE);
        let is_constant = matches!(
            escape.token,
            Token::SingleQuotedString(_)
                | Token::EscapedStringLiteral(_)
                | Token::UnicodeStringLiteral(_)
                | Token::DollarQuotedString(_)
                | Token::Placeholder(_)
        ) || matches!(&escape.token, Token::Word(word) if word.keyword == Keyword::NULL);
        if is_clause && is_constant && !ends_escape(&next.token) {
            return Err(Error::unsupported("an expression after ESCAPE")
                .with_hint("Write a string constant or a parameter."));
        }
    }
    Ok(())
}

/// True unless the token is an operator that binds more tightly than `LIKE`.
fn ends_escape(token: &Token) -> bool {
    match token {
        Token::Word(word) => !matches!(word.keyword, Keyword::AT | Keyword::OPERATOR),
        Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => true,
        Token::Comma | Token::RParen | Token::RBracket | Token::SemiColon => true,
        _ => false,
    }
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
    let keyword_of = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) => Some(word.keyword),
        _ => None,
    };
    for words in tokens.windows(4) {
        let keywords: Vec<_> = words.iter().map(keyword_of).collect();
        let [
            Some(before_name),
            Some(_),
            Some(Keyword::FOR),
            Some(Keyword::SYSTEM_TIME),
        ] = keywords[..]
        else {
            continue;
        };
        if !matches!(before_name, Keyword::FROM | Keyword::JOIN | Keyword::TABLE) {
            let message = "syntax error: AS OF must directly follow the name of a table";
            return Err(Error::new(code::SYNTAX_ERROR, message)
                .with_hint("Put the alias last: FROM events AS OF 100 e."));
        }
    }
    Ok(())
}

fn check_size(tokens: &[TokenWithSpan]) -> Result<()> {
    if tokens.len() > TOKENS_MAX {
        return Err(too_complex(format!("it has more than {TOKENS_MAX} tokens"))
            .with_hint("Pass a long list as an array: x = ANY($1)."));
    }
    let mut brackets = 0_usize;
    let mut operators = 0;
    for token in tokens {
        match &token.token {
            Token::LParen | Token::LBracket => brackets += 1,
            Token::RParen => brackets = brackets.saturating_sub(1),
            // `int[][][]` nests without nested brackets.
            Token::RBracket => {
                brackets = brackets.saturating_sub(1);
                operators += 1;
            }
            Token::Comma
            | Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::Placeholder(_) => {}
            Token::Word(word) if word.keyword == Keyword::NoKeyword => {}
            _ => operators += 1,
        }
        if brackets > BRACKETS_MAX {
            return Err(too_complex(format!(
                "it has more than {BRACKETS_MAX} levels of brackets"
            )));
        }
        if operators > OPERATORS_MAX {
            return Err(too_complex(format!(
                "it has more than {OPERATORS_MAX} operators and keywords"
            )));
        }
    }
    Ok(())
}

/// Removes white space, and spells out the short forms that the parser would take for aliases.
fn rewrite(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let is_word = |index: usize, expected: &str| match tokens.get(index).map(|token| &token.token) {
        Some(Token::Word(word)) => {
            word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected)
        }
        _ => false,
    };

    let mut rewritten = Vec::with_capacity(tokens.len());
    for (index, token) in tokens.iter().enumerate() {
        let keyword = |word| TokenWithSpan::new(Token::make_keyword(word), token.span);
        let previous = index.wrapping_sub(1);
        if is_word(index, "ISNULL") && !is_word(previous, "AS") {
            rewritten.extend(["IS", "NULL"].map(keyword));
            continue;
        }
        if let Token::CustomBinaryOperator(symbol) = &token.token
            && let Some(parts) = split_sign(symbol)
        {
            rewritten.extend(parts.map(|part| TokenWithSpan::new(part, token.span)));
            continue;
        }
        // Superset's parser prints `FOR SYSTEM_TIME` as `FOR TIMESTAMP`.
        if is_word(previous, "FOR") && is_word(index, "TIMESTAMP") && is_word(index + 1, "AS") {
            rewritten.push(keyword("SYSTEM_TIME"));
            continue;
        }
        let is_short_as_of = is_word(index, "AS")
            && is_word(index + 1, "OF")
            && !is_word(index.wrapping_sub(2), "FOR")
            && tokens
                .get(index + 2)
                .is_some_and(|next| starts_value(&next.token));
        if is_short_as_of {
            rewritten.extend(["FOR", "SYSTEM_TIME"].map(keyword));
        }
        rewritten.push(token.clone());
    }
    rewritten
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
        Token::Comma | Token::RParen | Token::SemiColon => false,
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
        fn supports_empty_projections() -> bool;
        fn supports_explain_with_utility_options() -> bool;
        fn supports_filter_during_aggregation() -> bool;
        fn supports_geometric_types() -> bool;
        fn supports_group_by_expr() -> bool;
        fn supports_interval_options() -> bool;
        fn supports_listen_notify() -> bool;
        fn supports_nested_comments() -> bool;
        fn supports_notnull_operator() -> bool;
        fn supports_numeric_literal_underscores() -> bool;
        fn supports_string_escape_constant() -> bool;
        fn supports_unicode_string_literal() -> bool;
    }

    fn supports_table_versioning(&self) -> bool {
        true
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

    /// A sign binds more tightly than `^`: `-2 ^ 2` is 4.
    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        let op = match parser.peek_token_ref().token {
            Token::Minus => UnaryOperator::Minus,
            Token::Plus => UnaryOperator::Plus,
            _ => return None,
        };
        parser.advance_token();
        let operand = parser.parse_subexpr(self.prec_value(Precedence::AtTz));
        Some(operand.map(|operand| Expr::UnaryOp {
            op,
            expr: Box::new(operand),
        }))
    }

    /// The right operand of `IS DISTINCT FROM` ends before `AND` and `OR`.
    fn parse_infix(
        &self,
        parser: &mut Parser,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        let build = if parser.parse_keywords(&[Keyword::IS, Keyword::DISTINCT, Keyword::FROM]) {
            Expr::IsDistinctFrom
        } else if parser.parse_keywords(&[
            Keyword::IS,
            Keyword::NOT,
            Keyword::DISTINCT,
            Keyword::FROM,
        ]) {
            Expr::IsNotDistinctFrom
        } else {
            return None;
        };
        let right = parser.parse_subexpr(precedence);
        Some(right.map(|right| build(Box::new(left.clone()), Box::new(right))))
    }
}
