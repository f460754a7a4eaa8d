//! Course enrolment with an HTTP API.

mod events;
mod rules;
#[cfg(test)]
mod tests;

use annals_es::client::erasures::{Request, Subject};
use annals_es::client::select::StateQuery;
use annals_es::web::{self, Body, Problem};
use annals_es::{Annals, BoxError, Done, Envelope, QueryRepository, Uuid};
use axum::extract::{Path, Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use ring::hmac;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::rules::{Command, School};

#[derive(Clone)]
struct App {
    store: Annals,
    school: QueryRepository<School, Annals>,
    email_key: hmac::Key,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().init();
    let secret = std::env::var("EMAIL_SECRET").map_err(|_| "set EMAIL_SECRET")?;
    let store = Annals::from_env()?;
    let app = App {
        school: QueryRepository::new(store.clone()),
        email_key: hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()),
        store,
    };
    let routes = Router::new()
        .route("/courses", get(dashboard))
        .route("/courses/{course}", post(define))
        .route("/courses/{course}/students/{student}", post(enrol))
        .route("/students/{student}", post(register).delete(forget));
    web::serve(routes.with_state(app)).await
}

#[derive(Deserialize)]
struct NewCourse {
    title: String,
    capacity: usize,
}

async fn define(
    app: State<App>,
    Path(course): Path<String>,
    envelope: Envelope,
    Body(NewCourse { title, capacity }): Body<NewCourse>,
) -> Result<Done<School>, Problem> {
    let command = Command::Define {
        course,
        title,
        capacity,
    };
    Ok(app.school.execute_with(&command, &envelope).await?)
}

async fn enrol(
    app: State<App>,
    Path((course, student)): Path<(String, String)>,
    envelope: Envelope,
) -> Result<Done<School>, Problem> {
    let command = Command::Enrol { course, student };
    Ok(app.school.execute_with(&command, &envelope).await?)
}

#[derive(Deserialize)]
struct NewStudent {
    name: String,
    email: String,
}

async fn register(
    app: State<App>,
    Path(student): Path<String>,
    envelope: Envelope,
    Body(NewStudent { name, email }): Body<NewStudent>,
) -> Result<Done<School>, Problem> {
    let email_hash = keyed_hash(&app.email_key, &email);
    let command = Command::Register {
        student,
        name,
        email,
        email_hash,
    };
    Ok(app.school.execute_with(&command, &envelope).await?)
}

fn keyed_hash(key: &hmac::Key, email: &str) -> String {
    let hash = hmac::sign(key, email.trim().to_lowercase().as_bytes());
    let digits = hash.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect()
}

#[derive(Deserialize)]
struct Filter {
    #[serde(default)]
    min_free: u32,
}

async fn dashboard(app: State<App>, filter: Query<Filter>) -> Result<Json<Vec<Value>>, Problem> {
    let enough_seats = format!("free>={}", filter.min_free);
    let query = StateQuery {
        conditions: vec![enough_seats.parse().map_err(Problem::invalid)?],
        order: vec!["-free".parse().map_err(Problem::invalid)?],
        limit: Some(50),
        with_state: true,
        ..StateQuery::default()
    };

    // A linearizable read waits until the projection includes every acknowledged command.
    let projections = app.store.client().linearizable().projections();
    let rows = projections
        .select("courses", &query)
        .await?
        .collect()
        .await?;
    let mut courses = Vec::new();
    for row in rows {
        courses.push(annals_es::json::tree(&row.state).map_err(BoxError::from)?);
    }
    Ok(Json(courses))
}

async fn forget(app: State<App>, Path(student): Path<String>) -> Result<Json<Value>, Problem> {
    let stream = format!("student-{student}");
    app.school.execute(&Command::Forget { student }).await?;

    // The id depends only on the student, so a repeated request finds the same erasure.
    let request = Request {
        id: Uuid::new_v5(&Uuid::NAMESPACE_URL, stream.as_bytes()),
        ..Request::new(Subject::stream(&stream), "requested by the student")
    };
    let report = app.store.client().erasures().start(&request).await?;
    Ok(Json(json!({ "erasure": report.id })))
}
