//! The list of the tables that the caller may query, from the catalog of `annals-sql`.

use maud::{Html, html};

use crate::context::RequestContext;
use crate::parameters::url;
use crate::view::format::{clip, counted};
use crate::view::parts;

const CATALOG_STATEMENT: &str = "SELECT table_schema, table_name, column_name, data_type \
     FROM information_schema.columns WHERE table_schema NOT IN ('pg_catalog', 'information_schema') \
     ORDER BY table_schema DESC, table_name, ordinal_position";
/// Each projection is in the schema `projections`. It is also in `public`, unless it has one of these names.
const BUILT_IN_TABLES: [&str; 3] = ["events", "streams", "system_events"];
const TABLES_MAX: usize = 200;

/// A row of [`CATALOG_STATEMENT`].
struct CatalogColumn<'a> {
    schema: &'a str,
    table: &'a str,
    name: &'a str,
    data_type: &'a str,
}

pub(super) async fn list(context: &RequestContext) -> Html {
    let content = match super::ask(context, CATALOG_STATEMENT, None).await {
        Ok(answer) => tables(&answer.rows, answer.truncated),
        Err(problem) => parts::problem(&problem),
    };
    html! {
        section.card.tables aria-label="Tables" tabindex="0" {
            h3 { "Tables" }
            (content)
        }
    }
}

fn tables(rows: &[Vec<Option<String>>], is_truncated: bool) -> Html {
    let mut columns = Vec::new();
    for row in rows {
        let [Some(schema), Some(table), Some(name), Some(data_type)] = &row[..] else {
            continue;
        };
        if schema == "public" || BUILT_IN_TABLES.contains(&table.as_str()) {
            columns.push(CatalogColumn {
                schema,
                table,
                name,
                data_type,
            });
        }
    }
    let mut tables: Vec<&[CatalogColumn<'_>]> = columns
        .chunk_by(|left, right| left.schema == right.schema && left.table == right.table)
        .collect();
    // The last table of a result that was cut can lack columns.
    if is_truncated {
        tables.pop();
    }
    let is_incomplete = is_truncated || tables.len() > TABLES_MAX;
    tables.truncate(TABLES_MAX);

    html! {
        @for columns in &tables { (table(columns)) }
        @if is_incomplete {
            p.quiet {
                "Showing " (counted(tables.len(), "table")) ". "
                code { "information_schema.tables" } " lists all."
            }
        }
    }
}

fn table(columns: &[CatalogColumn<'_>]) -> Html {
    let CatalogColumn { schema, table, .. } = columns[0];
    html! {
        details {
            summary { code { @if schema != "public" { (schema) "." } (clip(table, 80)) } }
            dl.rows {
                @for column in columns {
                    @let data_type = column.data_type.replace("timestamp with time zone", "timestamptz");
                    div { dt { code { (column.name) } } dd.quiet { (data_type) } }
                }
            }
            a href=(preview_url(schema, table)) { "Query this table" }
        }
    }
}

/// Returns the URL of the editor with a statement that selects the first rows of a table.
pub(in crate::pages) fn preview_url(schema: &str, table: &str) -> String {
    let needs_schema = schema != "public" && BUILT_IN_TABLES.contains(&table);
    let schema = if needs_schema { "projections." } else { "" };
    let quoted = table.replace('"', "\"\"");
    let statement = format!("SELECT *\nFROM {schema}\"{quoted}\"\nLIMIT 100");
    url("/sql", &[("q", &statement)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::params;

    #[test]
    fn the_name_of_a_projection_stays_one_identifier() {
        let statement = |table: &str| {
            let url = preview_url("projections", table);
            params(&url["/sql?".len()..]).text("q").replace('\n', " ")
        };
        assert_eq!(
            statement(r#"a"; --"#),
            r#"SELECT * FROM "a""; --" LIMIT 100"#
        );
        assert_eq!(
            statement("events"),
            r#"SELECT * FROM projections."events" LIMIT 100"#
        );
    }
}
