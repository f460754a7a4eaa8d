//! The endpoints for queries and for appends with a condition.

use futures::FutureExt as _;
use schemars::SchemaGenerator;
use utoipa::openapi::schema::Type;

use super::{AS_OF, ApiParameter, CONSISTENCY, Endpoint, EndpointKind, MIN_POSITION, header};
use crate::api;
use crate::api::append_if::ApiAppendedIf;
use crate::api::json::ApiPage;

pub(super) const IDEMPOTENCY: &[ApiParameter] = &[header(
    "Idempotency-Key",
    Type::String,
    "Event ids are derived from this key, so a retried request is written only once.",
)];

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        id: "query",
        kind: EndpointKind::Query,
        path: "query",
        summary: "Reads a page of the events that match a query by type and tag. `asOf` is the highest position that the page covers.",
        parameters: &[AS_OF, MIN_POSITION, CONSISTENCY],
        response: SchemaGenerator::subschema_for::<ApiPage>,
        handler: |call, body| api::query::read(call, body).boxed(),
    },
    Endpoint {
        id: "appendIf",
        kind: EndpointKind::AppendIf,
        path: "append",
        summary: "Appends events to any streams atomically. Responds with 412 if a check or the condition fails.",
        parameters: &[IDEMPOTENCY],
        response: SchemaGenerator::subschema_for::<ApiAppendedIf>,
        handler: |call, body| api::append_if::append(call, body).boxed(),
    },
];
