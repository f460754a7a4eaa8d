//! Starts the nodes, and creates clients for them.

use annals_client::Client;
use annals_proto::annals::v1::StatusReply;

use super::api::Api;
use crate::support::{Account, TestCluster, url};

/// Starts this many nodes with these options, and waits until all are ready.
pub(crate) fn start(count: u16, options: &[&str]) -> TestCluster {
    TestCluster::new(count)
        .log_level("error")
        .options(options)
        .start()
}

/// Returns a client for all nodes but one.
pub(crate) fn api_without(cluster: &TestCluster, port: u16) -> Api {
    let mut others = cluster.ports();
    others.retain(|other| *other != port);
    Api::new(&others)
}

pub(crate) fn leader_status(cluster: &TestCluster) -> StatusReply {
    let status = with_client(cluster.leader(), async |client| {
        client.cluster().status().await
    });
    status.expect("a status")
}

/// Makes calls for which there is no HTTP endpoint.
pub(crate) fn with_client<T>(port: u16, calls: impl AsyncFnOnce(Client) -> T) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let server = Account::Administrator.sign_in(&url(port));
        let client = Client::from_connection_string(&server).expect("a connection string");
        calls(client).await
    })
}
