//! Actions on the cluster and on this node.

use std::time::Duration;

use annals_proto::annals::v1::Node;
use futures::future::join_all;
use maud::{Html, html};

use super::plan::{ActionForm, ActionPlan, Planned};
use crate::context::RequestContext;
use crate::problem::{HttpProblem, Result};
use crate::view::format::counted;
use crate::view::parts::{field, param_field};

/// Must be shorter than the timeout of a request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(50);

pub(super) fn add_member<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    form.set_page("Add a member", "/");
    form.fields = param_field(
        context,
        "Address of an empty node that is waiting to join (host:port)",
        "address",
    );
    if !form.is_submitted {
        return Ok(None);
    }

    let address = context.params.required("address")?.trim();
    let voters_now = voters(context).count();
    let becomes_voter = voters_now < context.status.voters_max as usize;
    let voters_after = voters_now + usize::from(becomes_voter);
    let effect = html! {
        p {
            "The node replicates all events. "
            @if becomes_voter { "It then becomes a voter." } @else { "It does not become a voter." }
        }
        (quorum("Now", voters_now))
        (quorum("Afterwards", voters_after))
    };
    let work = async move { context.client.cluster().add(address).await };
    Ok(Some(ActionPlan::new("Add", address, effect, work)))
}

pub(super) async fn remove_member<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let node = requested_member(context, form, "Remove")?;

    // Probe the remaining voters, to warn if they would not form a quorum.
    let probes = voters(context)
        .filter(|voter| voter.id != node.id)
        .map(|voter| context.metrics_of(voter.id));
    let responses = join_all(probes).await;
    let remaining = responses.len();
    let reachable = responses.iter().filter(|metrics| metrics.is_ok()).count();
    let loses_quorum = reachable <= remaining / 2;

    let effect = html! {
        p {
            "The node at " (node.address) " is removed permanently. "
            "It can rejoin only with an empty data directory."
        }
        (quorum("Now", voters(context).count()))
        (quorum("Afterwards", remaining))
        p.notice.bad[loses_quorum] { "Remaining voters that are reachable now: " (reachable) "." }
    };
    let work = async move { context.client.cluster().remove(node.id, false).await };
    let plan = ActionPlan::new("Remove", &node.address, effect, work);
    Ok(Some(plan.destructive().based_on(remaining)))
}

pub(super) fn transfer_leadership<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    let node = requested_member(context, form, "Transfer leadership to")?;
    let effect = html! {
        p { "Node " (node.id) " becomes the leader. Appends pause briefly, and consumer groups reconnect." }
    };
    let work = async move {
        context
            .client
            .cluster()
            .transfer_leader(Some(node.id))
            .await
    };
    Ok(Some(ActionPlan::new(
        "Transfer leadership",
        &node.address,
        effect,
        work,
    )))
}

pub(super) fn drain<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let node = requested_member(context, form, "Drain")?;
    require_this_node(context, node)?;
    let effect = html! {
        p {
            "The node waits until the cluster can tolerate its absence. It then ends its subscriptions, "
            "gives up leadership, and can be restarted. It continues to vote. "
            "Load balancers stop sending requests to it."
        }
        (quorum("Now", voters(context).count()))
    };
    let work = async move {
        context
            .client
            .maintenance()
            .drain(DRAIN_TIMEOUT, None, |_| ())
            .await
    };
    Ok(Some(ActionPlan::new("Drain", &node.address, effect, work)))
}

pub(super) fn resume<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let node = requested_member(context, form, "Resume")?;
    require_this_node(context, node)?;
    let effect = html! { p { "The node returns to service, and another node can be drained." } };
    let work = async move { context.client.maintenance().resume().await };
    Ok(Some(ActionPlan::new("Resume", &node.address, effect, work)))
}

pub(super) fn start_scavenge<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
) -> Planned<'a> {
    form.set_page("Start a scavenge", "/operations");
    let effect = html! {
        p {
            "Deleted, truncated and expired events are permanently removed on all nodes. "
            "Appends and reads continue."
        }
    };
    let work = async move { context.client.cluster().start_scavenge().await };
    Ok(Some(
        ActionPlan::new("Start", "scavenge", effect, work).destructive(),
    ))
}

pub(super) fn stop_scavenge<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    form.set_page("Stop the scavenge", "/operations");
    let effect =
        html! { p { "The scavenge stops. Events that it has already removed are not restored." } };
    let work = async move { context.client.cluster().stop_scavenge(None).await };
    Ok(Some(ActionPlan::new("Stop", "scavenge", effect, work)))
}

pub(super) fn set_log_level<'a>(context: &'a RequestContext, form: &mut ActionForm) -> Planned<'a> {
    let params = &context.params;
    form.set_page("Change the log level", "/operations/log");
    form.fields = html! {
        (field("Level, or directives such as raft=debug", "level", params.raw("level").unwrap_or("debug")))
        (field("Duration (minutes)", "minutes", params.raw("minutes").unwrap_or("10")))
    };
    if !form.is_submitted {
        return Ok(None);
    }

    let level = params.required("level")?;
    let minutes = params.number::<u32>("minutes")?.unwrap_or(1).max(1);
    let duration = Duration::from_secs(60) * minutes;
    let node = context.status.node;
    let effect = html! {
        p { "Node " (node) " logs at " code { (level) } " for " (counted(minutes, "minute")) "." }
    };
    let work = async move { context.client.logs().set_level(level, Some(duration)).await };
    // Behind a load balancer, the confirmation can reach a different node than the preview.
    Ok(Some(
        ActionPlan::new("Change", level, effect, work).based_on(node),
    ))
}

/// Returns the member in the parameter `node`, and sets the title of the form.
fn requested_member<'a>(
    context: &'a RequestContext,
    form: &mut ActionForm,
    verb: &str,
) -> Result<&'a Node> {
    let id = context.params.number::<u64>("node")?;
    let Some(node) = context.status.nodes.iter().find(|node| Some(node.id) == id) else {
        return Err(HttpProblem::not_found("member not found"));
    };
    form.set_page(format!("{verb} node {}", node.id), "/");
    Ok(node)
}

/// Maintenance requests affect the node that receives them. Behind a load balancer, that can be any node.
fn require_this_node(context: &RequestContext, node: &Node) -> Result<()> {
    if node.id != context.status.node {
        return Err(HttpProblem::invalid(format!(
            "this is node {}: open the console at {}",
            context.status.node, node.address
        )));
    }
    Ok(())
}

fn voters(context: &RequestContext) -> impl Iterator<Item = &Node> {
    context.status.nodes.iter().filter(|node| node.voter)
}

fn quorum(when: &str, voters: usize) -> Html {
    let quorum = voters / 2 + 1;
    let tolerated_failures = voters.saturating_sub(quorum);
    html! {
        p {
            b { (when) ": " }
            (counted(voters, "voter")) ", a quorum of " (quorum)
            "; tolerates " (counted(tolerated_failures, "failure")) "."
        }
    }
}
