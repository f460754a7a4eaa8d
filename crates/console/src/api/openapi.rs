//! The table of all API endpoints. Requests are routed and validated with it, and `/openapi.json` is
//! generated from it.

mod conditions;
mod erasures;
#[cfg(test)]
mod tests;

use annals_client::erasures::PreviewJson;
use annals_client::event_json::{EventInput, EventJson};
use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::Value;
use utoipa::openapi::path::{
    HttpMethod, Operation, OperationBuilder, Parameter, ParameterBuilder, ParameterIn,
};
use utoipa::openapi::request_body::{RequestBody, RequestBodyBuilder};
use utoipa::openapi::schema::{
    self, ArrayBuilder, ComponentsBuilder, ObjectBuilder, OneOfBuilder, Type,
};
use utoipa::openapi::security::{
    Http, HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme,
};
use utoipa::openapi::{
    Content, Info, OpenApiBuilder, Paths, Ref, Required, Response, ResponseBuilder,
};

use super::ApiCall;
use super::append_if::ApiConditionalAppend;
use super::erasures::{ApiConfirmation, ApiNewErasure, ApiNewHold, ApiRetry};
use super::json::{ApiAppended, ApiPage, ApiState};
use super::query::ApiQueryRequest;
use super::sql::{ApiSqlResult, ApiStatement};
use super::states::ApiStatesResponse;
use crate::api;
use crate::parameters::{PARAMETERS_MAX, Parameters};
use crate::problem::{HttpProblem, Result};

pub(crate) struct Endpoint {
    id: &'static str,
    kind: EndpointKind,
    /// The path after `/api/`. `{name}` matches any one segment.
    path: &'static str,
    summary: &'static str,
    parameters: &'static [&'static [ApiParameter]],
    /// Registers the schema of a successful response, and returns a reference to it.
    response: fn(&mut SchemaGenerator) -> Schema,
    pub(super) handler: fn(&ApiCall, Body) -> BoxFuture<'_, Result<axum::response::Response>>,
}

#[derive(Clone, Copy, PartialEq)]
enum EndpointKind {
    /// `GET`, with a JSON response.
    Read,
    /// Like `Read`, but it can load large events or many states, so it holds a response slot.
    LargeRead,
    /// `GET`, with server-sent events.
    Subscribe,
    /// `POST`, with events in the request body.
    Append,
    /// `POST`, with events, checks and a condition in the request body.
    AppendIf,
    /// `POST`, with a query in the request body.
    Query,
    /// `POST`, with a SQL statement in the request body.
    Sql,
    /// `POST`, with an erasure in the request body.
    StartErasure,
    /// `POST`, with the options of the retry in the request body.
    RetryErasure,
    /// `POST`, with the rows and the reason in the request body.
    ConfirmErasure,
    /// `PUT`, with a legal hold in the request body.
    PlaceHold,
    /// `DELETE`.
    LiftHold,
}

struct ApiParameter {
    location: ParameterIn,
    name: &'static str,
    value_type: Type,
    description: &'static str,
    /// True if it can be given more than once.
    is_repeatable: bool,
}

const fn path(name: &'static str, description: &'static str) -> ApiParameter {
    ApiParameter {
        location: ParameterIn::Path,
        name,
        value_type: Type::String,
        description,
        is_repeatable: false,
    }
}

const fn query(name: &'static str, value_type: Type, description: &'static str) -> ApiParameter {
    ApiParameter {
        location: ParameterIn::Query,
        name,
        value_type,
        description,
        is_repeatable: false,
    }
}

const fn repeatable(name: &'static str, description: &'static str) -> ApiParameter {
    ApiParameter {
        location: ParameterIn::Query,
        name,
        value_type: Type::String,
        description,
        is_repeatable: true,
    }
}

const fn header(name: &'static str, value_type: Type, description: &'static str) -> ApiParameter {
    ApiParameter {
        location: ParameterIn::Header,
        name,
        value_type,
        description,
        is_repeatable: false,
    }
}

const STREAM: &[ApiParameter] = &[path(
    "name",
    "The name of a stream. Reads also accept an index, such as $ce-order.",
)];
const PAGING: &[ApiParameter] = &[
    query(
        "from",
        Type::Integer,
        "The revision, or the position in the log, to start at (inclusive).",
    ),
    query(
        "limit",
        Type::Integer,
        "The maximum number of events, up to 1,000. Default: 100. CSV has no default and no maximum.",
    ),
    query(
        "direction",
        Type::String,
        "forwards (the default) or backwards.",
    ),
    query(
        "since",
        Type::String,
        "Return only events after this position or time, or from the start of this day or month. Same forms as `at`.",
    ),
    query(
        "until",
        Type::String,
        "Return only events up to this position or time, or up to the end of this day or month. Same forms as `at`.",
    ),
];
const AS_OF: &[ApiParameter] = &[query(
    "at",
    Type::String,
    "Read as of this log position, time (RFC 3339), age (2h), or the end of this day or month in UTC (2026-01-31, 2026-01).",
)];
const FORMAT: &[ApiParameter] = &[query("format", Type::String, "json (the default) or csv.")];
const SCAN: &[ApiParameter] = &[
    repeatable("stream", "Return only events of one of these streams."),
    repeatable(
        "category",
        "Return only events of one of these categories. By default, the category of order-1 is order.",
    ),
    repeatable("type", "Return only events of one of these types."),
    repeatable(
        "correlation",
        "Return only events with one of these correlation ids.",
    ),
    repeatable("tag", "Return only events that have all of these tags."),
    repeatable("createdBy", "Return only events of one of these authors."),
    query(
        "system",
        Type::Boolean,
        "Search the system streams (names that start with $) instead of all others.",
    ),
];
const FILTERS: &[ApiParameter] = &[
    query("type", Type::String, "Return only events of this type."),
    query(
        "category",
        Type::String,
        "Return only events of this category. By default, the category of order-1 is order.",
    ),
    query(
        "system",
        Type::Boolean,
        "When reading the log, include system streams (names that start with $).",
    ),
];
const TEXT_FILTERS: &[ApiParameter] = &[
    query(
        "prefix",
        Type::String,
        "Return only events whose stream name starts with this prefix.",
    ),
    query(
        "text",
        Type::String,
        "Return only events whose data or metadata contains this string, in any case and also with JSON escapes.",
    ),
];
const MIN_POSITION: &[ApiParameter] = &[
    query(
        "minPosition",
        Type::Integer,
        "Wait until the response reflects all events up to this position.",
    ),
    header(
        "annals-min-position",
        Type::Integer,
        "Same as minPosition. To read your own writes, send the annals-position of an earlier response.",
    ),
];
const CONSISTENCY: &[ApiParameter] = &[header(
    "annals-consistency",
    Type::String,
    "With linearizable, the response reflects every write that was acknowledged before the request.",
)];
const CONDITIONS: &[ApiParameter] = &[
    header(
        "If-Match",
        Type::String,
        "Optimistic concurrency: the expected revision of the stream in quotes, or * if the stream must exist.",
    ),
    header(
        "If-None-Match",
        Type::String,
        "* if the stream must not exist.",
    ),
];
const SUBSCRIPTION: &[ApiParameter] = &[
    query(
        "stream",
        Type::String,
        "The name of a stream or an index. Default: the whole log.",
    ),
    query(
        "from",
        Type::String,
        "start, end (the default), or the revision or position to start at (inclusive).",
    ),
    header(
        "Last-Event-ID",
        Type::Integer,
        "Resume after the message with this id. Overrides `from`.",
    ),
];
const SEARCH: &[ApiParameter] = &[
    path("id", "The id or the position of an event."),
    query(
        "from",
        Type::Integer,
        "Search for the id backwards from this position (inclusive).",
    ),
];
const PROJECTION: &[ApiParameter] = &[path("name", "The name of a projection.")];
const PARTITION: &[ApiParameter] = &[query(
    "partition",
    Type::String,
    "The partition, if the projection is partitioned.",
)];
const PARTITIONS: &[ApiParameter] = &[
    query(
        "prefix",
        Type::String,
        "Return only partitions whose name starts with this prefix.",
    ),
    query(
        "after",
        Type::String,
        "The `next` of the previous page. Without `where`, `order` and `columns`, it is the name of a partition.",
    ),
    query(
        "limit",
        Type::Integer,
        "The maximum number of states, up to 1,000. Default: 100. CSV has no default and no maximum.",
    ),
    repeatable(
        "where",
        "A condition on a column, such as status=Delayed, delay>=30, gate^=B, status in (Delayed, Cancelled) or gate is null. All must hold.",
    ),
    repeatable(
        "order",
        "The columns to sort by, separated by commas. A leading - means descending.",
    ),
    query(
        "columns",
        Type::String,
        "The columns to return, separated by commas. `state` is the state as JSON. Default: all, and the state.",
    ),
    query(
        "count",
        Type::Boolean,
        "Return only the number of matching states.",
    ),
];

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        id: "readStream",
        kind: EndpointKind::LargeRead,
        path: "streams/{name}",
        summary: "Reads a page of events from a stream. Link events are resolved.",
        parameters: &[
            STREAM,
            PAGING,
            AS_OF,
            FILTERS,
            TEXT_FILTERS,
            FORMAT,
            MIN_POSITION,
            CONSISTENCY,
        ],
        response: SchemaGenerator::subschema_for::<ApiPage>,
        handler: |call, _| api::read_stream(call).boxed(),
    },
    Endpoint {
        id: "append",
        kind: EndpointKind::Append,
        path: "streams/{name}",
        summary: "Appends an event, or an array of events, atomically.",
        parameters: &[STREAM, CONDITIONS, conditions::IDEMPOTENCY],
        response: SchemaGenerator::subschema_for::<ApiAppended>,
        handler: |call, body| api::append::append(call, body).boxed(),
    },
    Endpoint {
        id: "readAll",
        kind: EndpointKind::LargeRead,
        path: "all",
        summary: "Reads a page of events from the log.",
        parameters: &[
            PAGING,
            AS_OF,
            FILTERS,
            TEXT_FILTERS,
            FORMAT,
            MIN_POSITION,
            CONSISTENCY,
        ],
        response: SchemaGenerator::subschema_for::<ApiPage>,
        handler: |call, _| api::read_stream(call).boxed(),
    },
    Endpoint {
        id: "subscribe",
        kind: EndpointKind::Subscribe,
        path: "subscribe",
        summary: "Subscribes to a stream or the log with server-sent events. The data of a message is one event.",
        parameters: &[SUBSCRIPTION, FILTERS, TEXT_FILTERS],
        response: SchemaGenerator::subschema_for::<EventJson>,
        handler: |call, _| api::subscribe::subscribe(call).boxed(),
    },
    Endpoint {
        id: "findEvents",
        kind: EndpointKind::LargeRead,
        path: "events",
        summary: "Finds events with the indexes, in all streams that the caller may read. Deleted events are left out, and links are not resolved.",
        parameters: &[
            SCAN,
            TEXT_FILTERS,
            PAGING,
            AS_OF,
            FORMAT,
            MIN_POSITION,
            CONSISTENCY,
        ],
        response: SchemaGenerator::subschema_for::<ApiPage>,
        handler: |call, _| api::find_events(call).boxed(),
    },
    Endpoint {
        id: "readEvent",
        kind: EndpointKind::LargeRead,
        path: "events/{id}",
        summary: "Reads one event. A long search by id responds with 307; follow the redirect to continue it.",
        parameters: &[SEARCH, MIN_POSITION, CONSISTENCY],
        response: SchemaGenerator::subschema_for::<EventJson>,
        handler: |call, _| api::read_event(call).boxed(),
    },
    Endpoint {
        id: "readState",
        kind: EndpointKind::Read,
        path: "projections/{name}/state",
        summary: "Reads the state of one partition of a projection.",
        parameters: &[PROJECTION, PARTITION, MIN_POSITION, CONSISTENCY],
        response: SchemaGenerator::subschema_for::<ApiState>,
        handler: |call, _| api::read_state(call).boxed(),
    },
    Endpoint {
        id: "readStates",
        kind: EndpointKind::LargeRead,
        path: "projections/{name}/states",
        summary: "Lists the states of a projection, or filters, sorts and counts them by their columns.",
        parameters: &[PROJECTION, PARTITIONS, FORMAT, MIN_POSITION, CONSISTENCY],
        response: SchemaGenerator::subschema_for::<ApiStatesResponse>,
        handler: |call, _| api::states::read(call).boxed(),
    },
    Endpoint {
        id: "runSql",
        kind: EndpointKind::Sql,
        path: "sql",
        summary: "Runs a read-only SQL statement with the caller's permissions. Requires annals-sql.",
        parameters: &[AS_OF, FORMAT, MIN_POSITION],
        response: SchemaGenerator::subschema_for::<ApiSqlResult>,
        handler: |call, body| api::sql::run(call, body).boxed(),
    },
];

impl Endpoint {
    pub(crate) fn method(&self) -> &'static str {
        match self.kind {
            EndpointKind::Read | EndpointKind::LargeRead | EndpointKind::Subscribe => "GET",
            EndpointKind::Append | EndpointKind::Sql => "POST",
            EndpointKind::AppendIf | EndpointKind::Query => "POST",
            EndpointKind::StartErasure | EndpointKind::RetryErasure => "POST",
            EndpointKind::ConfirmErasure => "POST",
            EndpointKind::PlaceHold => "PUT",
            EndpointKind::LiftHold => "DELETE",
        }
    }

    pub(super) fn is_expensive(&self) -> bool {
        self.kind == EndpointKind::LargeRead
    }

    pub(crate) fn full_path(&self) -> String {
        format!("/api/{}", self.path)
    }

    fn all_parameters(&self) -> impl Iterator<Item = &'static ApiParameter> {
        self.parameters.iter().copied().flatten()
    }

    /// Rejects query parameters that are not in the table, so that a misspelled or repeated filter is not
    /// silently ignored.
    pub(super) fn validate(&self, params: &Parameters) -> Result<()> {
        if params.iter().count() >= PARAMETERS_MAX {
            return Err(HttpProblem::invalid(format!(
                "a request must have fewer than {PARAMETERS_MAX} parameters"
            )));
        }
        let known: Vec<&ApiParameter> = self
            .all_parameters()
            .filter(|parameter| parameter.location == ParameterIn::Query)
            .collect();
        for (name, value) in params.iter() {
            let Some(parameter) = known.iter().find(|parameter| parameter.name == name) else {
                let names: Vec<&str> = known.iter().map(|parameter| parameter.name).collect();
                let names = names.join(", ");
                return Err(HttpProblem::invalid(format!(
                    "unknown parameter `{name}`; expected one of [{names}]"
                )));
            };
            if !parameter.is_repeatable && params.raw(name) != Some(value) {
                return Err(HttpProblem::invalid(format!(
                    "`{name}` can be given only once"
                )));
            }
            if parameter.value_type == Type::Boolean && !matches!(value, "true" | "false") {
                return Err(HttpProblem::invalid(format!(
                    "`{name}` must be true or false"
                )));
            }
        }
        Ok(())
    }

    fn operation(&self, schemas: &mut SchemaGenerator) -> Operation {
        let (status, media_type) = match self.kind {
            EndpointKind::Read
            | EndpointKind::LargeRead
            | EndpointKind::Query
            | EndpointKind::Sql => ("200", "application/json"),
            EndpointKind::Subscribe => ("200", "text/event-stream"),
            EndpointKind::Append | EndpointKind::AppendIf => ("201", "application/json"),
            EndpointKind::StartErasure | EndpointKind::RetryErasure => ("202", "application/json"),
            EndpointKind::ConfirmErasure => ("200", "application/json"),
            EndpointKind::PlaceHold | EndpointKind::LiftHold => ("200", "application/json"),
        };
        let mut success = response("Success.", media_type, &(self.response)(schemas));
        if self.all_parameters().any(|known| known.name == "format") {
            let text = ObjectBuilder::new().schema_type(Type::String);
            success
                .content
                .insert("text/csv".to_owned(), Content::new(Some(text)).into());
        }
        let problem = schemas.subschema_for::<HttpProblem>();
        let error = response("Error.", "application/problem+json", &problem);

        let mut operation = OperationBuilder::new()
            .operation_id(Some(self.id))
            .summary(Some(self.summary))
            .parameters(Some(self.all_parameters().map(ApiParameter::describe)))
            .response(status, success)
            .response("default", error);
        if self.kind == EndpointKind::StartErasure {
            let preview = schemas.subschema_for::<PreviewJson>();
            operation = operation.response("200", response("A dry run.", media_type, &preview));
        }
        let body = match self.kind {
            EndpointKind::Read
            | EndpointKind::LargeRead
            | EndpointKind::Subscribe
            | EndpointKind::LiftHold => None,
            EndpointKind::Append => Some(append_body(schemas)),
            EndpointKind::AppendIf => Some(json_body::<ApiConditionalAppend>(schemas)),
            EndpointKind::Query => Some(json_body::<ApiQueryRequest>(schemas)),
            EndpointKind::Sql => Some(json_body::<ApiStatement>(schemas)),
            EndpointKind::StartErasure => Some(json_body::<ApiNewErasure>(schemas)),
            EndpointKind::RetryErasure => Some(json_body::<ApiRetry>(schemas)),
            EndpointKind::ConfirmErasure => Some(json_body::<ApiConfirmation>(schemas)),
            EndpointKind::PlaceHold => Some(json_body::<ApiNewHold>(schemas)),
        };
        operation.request_body(body).build()
    }
}

impl ApiParameter {
    fn describe(&self) -> Parameter {
        let required = if self.location == ParameterIn::Path {
            Required::True
        } else {
            Required::False
        };
        let value = ObjectBuilder::new().schema_type(self.value_type.clone());
        let value = if self.is_repeatable {
            schema::Schema::Array(ArrayBuilder::new().items(value).build())
        } else {
            schema::Schema::Object(value.build())
        };
        ParameterBuilder::new()
            .name(self.name)
            .parameter_in(self.location.clone())
            .required(required)
            .description(Some(self.description))
            .schema(Some(value))
            .build()
    }
}

pub(crate) fn endpoints() -> impl Iterator<Item = &'static Endpoint> {
    ENDPOINTS
        .iter()
        .chain(conditions::ENDPOINTS)
        .chain(erasures::ENDPOINTS)
}

/// Returns the OpenAPI 3.1 description of the HTTP API.
pub fn openapi() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut schemas = settings.into_generator();

    let mut paths = Paths::new();
    for endpoint in endpoints() {
        let method = match endpoint.kind {
            EndpointKind::Read | EndpointKind::LargeRead | EndpointKind::Subscribe => {
                HttpMethod::Get
            }
            EndpointKind::Append | EndpointKind::Sql => HttpMethod::Post,
            EndpointKind::AppendIf | EndpointKind::Query => HttpMethod::Post,
            EndpointKind::StartErasure | EndpointKind::RetryErasure => HttpMethod::Post,
            EndpointKind::ConfirmErasure => HttpMethod::Post,
            EndpointKind::PlaceHold => HttpMethod::Put,
            EndpointKind::LiftHold => HttpMethod::Delete,
        };
        let operation = endpoint.operation(&mut schemas);
        paths.add_path_operation(endpoint.full_path(), vec![method], operation);
    }

    let basic = Http::new(HttpAuthScheme::Basic);
    let bearer = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .description(Some(
            "An access token (JWT) of an identity provider, or NAME:PASSWORD encoded as base64.",
        ))
        .build();
    let components = ComponentsBuilder::new()
        .security_scheme("basic", SecurityScheme::Http(basic))
        .security_scheme("bearer", SecurityScheme::Http(bearer))
        .build();
    let no_scopes: [&str; 0] = [];
    let security = [
        SecurityRequirement::new("basic", no_scopes),
        SecurityRequirement::new("bearer", no_scopes),
        // A node without authentication needs no credentials.
        SecurityRequirement::default(),
    ];
    let document = OpenApiBuilder::new()
        .info(Info::new("Annals", "1"))
        .paths(paths)
        .components(Some(components))
        .security(Some(security))
        .build();

    // The schemas are added as JSON, because utoipa has no type for the schema `true` ("any value").
    let mut document =
        serde_json::to_value(document).expect("all keys of the document are strings");
    document["components"]["schemas"] = Value::Object(schemas.take_definitions(false));
    document
}

fn response(description: &str, media_type: &str, body: &Schema) -> Response {
    ResponseBuilder::new()
        .description(description)
        .content(media_type, Content::new(Some(reference(body))))
        .build()
}

/// Describes the body of an append: one event, or a non-empty array of events.
fn append_body(schemas: &mut SchemaGenerator) -> RequestBody {
    let event = reference(&schemas.subschema_for::<EventInput>());
    let events = ArrayBuilder::new()
        .items(event.clone())
        .min_items(Some(1))
        .build();
    let either = OneOfBuilder::new()
        .item(event)
        .item(schema::Schema::Array(events))
        .build();
    RequestBodyBuilder::new()
        .required(Some(Required::True))
        .content(
            "application/json",
            Content::new(Some(schema::Schema::OneOf(either))),
        )
        .build()
}

fn json_body<T: JsonSchema>(schemas: &mut SchemaGenerator) -> RequestBody {
    let body = reference(&schemas.subschema_for::<T>());
    RequestBodyBuilder::new()
        .required(Some(Required::True))
        .content("application/json", Content::new(Some(body)))
        .build()
}

/// Converts a reference from schemars to one for utoipa.
fn reference(schema: &Schema) -> Ref {
    let location = schema.get("$ref").and_then(Value::as_str);
    Ref::new(location.expect("schemars refers to structs by name"))
}
