//! An airport with point-in-time queries. See README.md.

mod leg;
mod models;

use std::collections::BTreeMap;

use annals_es::client::select::StateQuery;
use annals_es::client::{self, Filter, Item, Place};
use annals_es::read_model::{Postgres, Projector};
use annals_es::web::{self, Body, Fresh, Problem};
use annals_es::{Annals, BoxError, Decider, Decoder, Envelope, Recorded, Repository, Time};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::leg::Leg;

#[derive(Clone)]
struct App {
    store: Annals,
    legs: Repository<Leg, Annals>,
    database: Postgres,
    dashboard: Projector,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().init();
    let store = Annals::from_env()?;
    let database = Postgres::from_env()?;
    let dashboard = Projector::spawn(store.clone(), database.clone(), models::Dashboard);
    let analytics = Projector::spawn(store.clone(), database.clone(), models::Analytics);
    let audit = Projector::spawn(store.clone(), database.clone(), models::Audit);
    let routes = Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/delays", get(delays))
        .route("/legs", get(board))
        .route("/legs/{id}", get(show))
        .route("/legs/{id}/timeline", get(timeline))
        .route("/legs/{id}/{command}", post(change))
        .merge(web::operator_routes(&dashboard))
        .merge(web::operator_routes(&analytics))
        .merge(web::operator_routes(&audit));
    let legs = Repository::new(store.clone()).snapshots(100);
    web::serve(routes.with_state(App {
        store,
        legs,
        database,
        dashboard,
    }))
    .await
}

async fn change(
    app: State<App>,
    Path((id, command)): Path<(String, String)>,
    headers: HeaderMap,
    mut envelope: Envelope,
    Body(body): Body<Value>,
) -> Result<impl IntoResponse, Problem> {
    // `X-User` simulates a login. The sender's timestamp is stored, but never trusted.
    for (header, field) in [("x-user", "by"), ("x-sent-at", "sentAt")] {
        if let Some(value) = headers.get(header).and_then(|value| value.to_str().ok()) {
            envelope = envelope.with(field, value);
        }
    }
    let command = serde_json::from_value(json!({ command: body })).map_err(Problem::invalid)?;
    Ok((
        StatusCode::CREATED,
        app.legs.execute_with(&id, &command, &envelope).await?,
    ))
}

#[derive(Deserialize)]
struct Moment {
    at: Option<Time>,
}

async fn show(
    app: State<App>,
    id: Path<String>,
    moment: Query<Moment>,
) -> Result<impl IntoResponse, Problem> {
    let loaded = match moment.at {
        Some(Time(at)) => app.legs.load_at(&id, at).await?,
        None => app.legs.load(&id).await?,
    };
    let revision = loaded.revision.ok_or_else(Problem::not_found)?;
    Ok((
        [
            ("etag", format!("\"{revision}\"")),
            ("x-replayed", loaded.replayed.to_string()),
        ],
        Json(loaded.state),
    ))
}

async fn timeline(app: State<App>, id: Path<String>) -> Result<Json<Value>, Problem> {
    let lines = app.legs.history(&id).await?.into_iter().map(|(_, event)| {
        let changes = event.body::<Value>().ok();
        json!({ "time": Time(event.created), "type": event.event_type, "who": event.meta("by"), "changes": changes })
    });
    Ok(Json(lines.collect()))
}

/// Returns the 50 most delayed legs. The server keeps the states and their index: see flights.js.
async fn delays(app: State<App>) -> Result<Json<Vec<Value>>, Problem> {
    let query = StateQuery {
        conditions: vec!["status=Delayed".parse().map_err(BoxError::from)?],
        order: vec!["-delay".parse().map_err(BoxError::from)?],
        limit: Some(50),
        with_state: true,
        ..StateQuery::default()
    };
    // A linearizable read waits until the projection has every acknowledged append.
    let projections = app.store.client().linearizable().projections();
    let mut selected = projections.select("flights", &query).await?;

    let mut legs = Vec::new();
    for row in selected.collect().await? {
        legs.push(annals_es::json::tree(&row.state).map_err(BoxError::from)?);
    }
    Ok(Json(legs))
}

/// Returns all legs: the current state from the read model, or a past state from the log.
async fn board(
    app: State<App>,
    moment: Query<Moment>,
    fresh: Fresh,
) -> Result<impl IntoResponse, Problem> {
    let Some(Time(at)) = moment.at else {
        let query = r#"select * from dashboard order by leg collate "C""#;
        return Ok((
            Some(fresh.wait(&app.dashboard).await?),
            Json(app.database.json(query, &[]).await?),
        ));
    };
    let filter = Some(Filter::StreamPrefix(vec![Leg::stream("")]));
    let query = client::Query {
        filter,
        as_of: Some(Place::Time(at)),
        ..client::Query::default()
    };
    let mut past = app.store.client().events().read(&query).await?;
    let decoder = Decoder::new(Leg::upcasts());
    let mut legs = BTreeMap::<String, Leg>::new();
    while let Some(item) = past.next().await? {
        if let Item::Event(resolved) = item
            && let Some(event) = resolved.event.map(Recorded::from)
        {
            legs.entry(event.entity().to_owned())
                .or_default()
                .evolve(&decoder.decode(&event).map_err(BoxError::from)?);
        }
    }
    let rows = legs.into_iter().map(|(id, Leg { flight_number, status, stand, gate, .. })| {
        json!({ "leg": id, "flight": flight_number, "status": status, "stand": stand, "gate": gate })
    });
    Ok((None, Json(rows.collect())))
}
