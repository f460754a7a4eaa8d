//! The endpoints for erasures and legal holds. Erasures need `$erase`, and holds an administrator.

use annals_client::erasures::{ErasureJson, HoldJson};
use futures::FutureExt as _;
use schemars::SchemaGenerator;
use utoipa::openapi::schema::Type;

use super::{ApiParameter, Endpoint, EndpointKind, path, query};
use crate::api;
use crate::api::erasures::{ApiErasures, ApiHoldChanged, ApiHolds};

const ERASURE: &[ApiParameter] = &[path("id", "The id of an erasure.")];
const HOLD: &[ApiParameter] = &[path("name", "The name of a legal hold.")];
const PAGING: &[ApiParameter] = &[
    query(
        "limit",
        Type::Integer,
        "The maximum number of erasures, from 1 to 100. Default: 20.",
    ),
    query("before", Type::Integer, "The `next` of the previous page."),
];

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        id: "startErasure",
        kind: EndpointKind::StartErasure,
        path: "erasures",
        summary: "Permanently erases events and streams, and starts the job that removes their copies. With dryRun, returns a preview instead.",
        parameters: &[],
        response: SchemaGenerator::subschema_for::<ErasureJson>,
        handler: |call, body| api::erasures::start(call, body).boxed(),
    },
    Endpoint {
        id: "listErasures",
        kind: EndpointKind::Read,
        path: "erasures",
        summary: "Lists erasures, the latest first.",
        parameters: &[PAGING],
        response: SchemaGenerator::subschema_for::<ApiErasures>,
        handler: |call, _| api::erasures::list(call).boxed(),
    },
    Endpoint {
        id: "readErasure",
        kind: EndpointKind::Read,
        path: "erasures/{id}",
        summary: "Reports each copy of the erased events as done, pending or manual.",
        parameters: &[ERASURE],
        response: SchemaGenerator::subschema_for::<ErasureJson>,
        handler: |call, _| api::erasures::read(call).boxed(),
    },
    Endpoint {
        id: "retryErasure",
        kind: EndpointKind::RetryErasure,
        path: "erasures/{id}/retry",
        summary: "Runs the job of an erasure again, for example after a legal hold was lifted.",
        parameters: &[ERASURE],
        response: SchemaGenerator::subschema_for::<ErasureJson>,
        handler: |call, body| api::erasures::retry(call, body).boxed(),
    },
    Endpoint {
        id: "confirmErasure",
        kind: EndpointKind::ConfirmErasure,
        path: "erasures/{id}/confirm",
        summary: "Closes manual rows of a report, and records who did so, when and why. Repeating it has no further effect.",
        parameters: &[ERASURE],
        response: SchemaGenerator::subschema_for::<ErasureJson>,
        handler: |call, body| api::erasures::confirm(call, body).boxed(),
    },
    Endpoint {
        id: "listHolds",
        kind: EndpointKind::Read,
        path: "holds",
        summary: "Lists the legal holds that are in force.",
        parameters: &[],
        response: SchemaGenerator::subschema_for::<ApiHolds>,
        handler: |call, _| api::erasures::list_holds(call).boxed(),
    },
    Endpoint {
        id: "readHold",
        kind: EndpointKind::Read,
        path: "holds/{name}",
        summary: "Reads one legal hold.",
        parameters: &[HOLD],
        response: SchemaGenerator::subschema_for::<HoldJson>,
        handler: |call, _| api::erasures::read_hold(call).boxed(),
    },
    Endpoint {
        id: "placeHold",
        kind: EndpointKind::PlaceHold,
        path: "holds/{name}",
        summary: "Places a legal hold. Placing an equal one again has no further effect; a different hold with this name is not replaced.",
        parameters: &[HOLD],
        response: SchemaGenerator::subschema_for::<ApiHoldChanged>,
        handler: |call, body| api::erasures::place_hold(call, body).boxed(),
    },
    Endpoint {
        id: "liftHold",
        kind: EndpointKind::LiftHold,
        path: "holds/{name}",
        summary: "Lifts a legal hold. The next scavenge removes the hidden events that it has preserved.",
        parameters: &[HOLD],
        response: SchemaGenerator::subschema_for::<ApiHoldChanged>,
        handler: |call, _| api::erasures::lift_hold(call).boxed(),
    },
];
