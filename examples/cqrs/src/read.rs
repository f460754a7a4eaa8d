//! One document for each entity, in three lifecycles. The live and the asynchronous one are folded by
//! `evolve`, and the inline one by a projection in the server.

use std::marker::PhantomData;

use annals_es::read_model::{ModelError, Postgres, Projector, ReadModel, Transaction};
use annals_es::web::{Fresh, Problem};
use annals_es::{Annals, Decider, Recorded, Repository};
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::domain::{Account, Invoice, Rejection};

/// An entity whose state is its document.
pub(crate) trait Document:
    Decider<Rejection = Rejection> + Serialize + DeserializeOwned
{
    /// Returns the document for a state of the inline projection `document-<name>`, which has no nested values.
    fn of_inline(state: &Value) -> Value;
}

/// See invoice.json.
impl Document for Invoice {
    fn of_inline(state: &Value) -> Value {
        json!({
            "number": state["number"],
            "issuedTo": { "name": state["name"], "address": state["address"] },
            "amount": state["amount"],
        })
    }
}

/// See account.json.
impl Document for Account {
    fn of_inline(state: &Value) -> Value {
        let cents = |field: &str| state[field].as_i64().unwrap_or(0);
        json!({ "balance": cents("deposited") - cents("withdrawn") })
    }
}

#[derive(Clone)]
pub(crate) struct Entities<D: Document> {
    pub(crate) repository: Repository<D, Annals>,
    pub(crate) projector: Projector,
    store: Annals,
    database: Postgres,
}

impl<D: Document> Entities<D> {
    pub(crate) fn new(store: &Annals, database: &Postgres) -> Self {
        Entities {
            repository: Repository::new(store.clone()),
            projector: Projector::spawn(
                store.clone(),
                database.clone(),
                Documents::<D>(PhantomData),
            ),
            store: store.clone(),
            database: database.clone(),
        }
    }

    /// Reads the state that the server has updated with the entity's last append.
    async fn inline(&self, id: &str, Fresh(position): Fresh) -> Result<Option<Value>, Problem> {
        let projections = self.store.client().linearizable().projections();
        let name = format!("document-{}", D::NAME);
        let position = position.unwrap_or_default().get();
        let state = projections
            .state_at(&name, &D::stream(id), position)
            .await?;
        if state.as_object().is_none_or(|fields| fields.is_empty()) {
            return Ok(None);
        }
        Ok(Some(D::of_inline(&state)))
    }
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Lifecycle {
    Live,
    Inline,
    #[default]
    Async,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Question {
    model: Lifecycle,
    month: String,
}

pub(crate) async fn one<D: Document>(
    all: State<Entities<D>>,
    id: Path<String>,
    question: Query<Question>,
    fresh: Fresh,
) -> Result<impl IntoResponse, Problem> {
    let (as_of, document) = match question.model {
        Lifecycle::Live => {
            let loaded = all.repository.load(&id).await?;
            (None, loaded.revision.map(|_| json!(loaded.state)))
        }
        Lifecycle::Inline => (None, all.inline(&id, fresh).await?),
        Lifecycle::Async => {
            let as_of = fresh.wait(&all.projector).await?;
            let rows = all
                .database
                .json(&select::<D>(), &[&D::stream(&id)])
                .await?;
            (Some(as_of), rows.first().map(|row| row["document"].clone()))
        }
    };
    Ok((as_of, document.map(Json).ok_or_else(Problem::not_found)))
}

pub(crate) async fn of_month(
    all: State<Entities<Invoice>>,
    question: Query<Question>,
    fresh: Fresh,
) -> Result<impl IntoResponse, Problem> {
    if question.model != Lifecycle::Async {
        let why = "these live and inline models know one entity at a time: ask with model=async";
        return Err(Problem(StatusCode::NOT_IMPLEMENTED, why.into()));
    }
    let as_of = fresh.wait(&all.projector).await?;
    let query = "select document from invoice where starts_with(stream, 'INV/' || replace($1, '-', '/')) order by stream";
    let rows = all.database.json(query, &[&question.month]).await?;
    Ok((
        as_of,
        Json(
            rows.iter()
                .map(|row| row["document"].clone())
                .collect::<Vec<_>>(),
        ),
    ))
}

/// The asynchronous model: a table with the name of the entity.
struct Documents<D>(PhantomData<D>);

impl<D: Document> ReadModel<Postgres> for Documents<D> {
    const NAME: &'static str = D::NAME;
    const VERSION: u32 = 1;
    type Event = D::Event;

    async fn reset(&self, tx: &mut Transaction) -> Result<(), ModelError> {
        let table = D::NAME;
        tx.script(&format!("drop table if exists {table}")).await?;
        tx.script(&format!(
            "create table {table} (stream text primary key, document jsonb not null)"
        ))
        .await
    }

    async fn apply(
        &self,
        tx: &mut Transaction,
        event: D::Event,
        recorded: &Recorded,
    ) -> Result<(), ModelError> {
        let row = tx.query(&select::<D>(), &[&recorded.stream]).await?.pop();
        let mut state: D = row
            .map(|row| serde_json::from_value(row.get(0)))
            .transpose()?
            .unwrap_or_default();
        state.evolve(&event);
        let save = format!(
            "insert into {} values ($1, $2) on conflict (stream) do update set document = $2",
            D::NAME
        );
        tx.execute(&save, &[&recorded.stream, &json!(state)]).await
    }
}

fn select<D: Document>() -> String {
    format!("select document from {} where stream = $1", D::NAME)
}
