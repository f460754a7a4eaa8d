//! A node that is partitioned from the majority sends its clients to other nodes, whatever its
//! role.
//!
//! The other nodes are paused with SIGSTOP, so their connections stay open, as in a partition.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use annals_proto::event_store::client::gossip::gossip_client::GossipClient;
use annals_proto::event_store::client::persistent_subscriptions as groups;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_client::PersistentSubscriptionsClient;
use annals_proto::event_store::client::streams::read_req::options as read_options;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::streams::{BatchAppendReq, ReadReq, read_req};
use annals_proto::event_store::client::{Empty, StreamIdentifier};
use futures::{StreamExt as _, stream};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status, Streaming};

use crate::support::signed_in::{get, run};
use crate::support::{
    Account, Policy, TestCluster, WAIT_TIMEOUT, address, eventually, free_ports, url, wait_ready,
};

const STREAM: &str = "orders";
const GROUP: &str = "billing";

/// A position that no log of these tests reaches.
const BEYOND_THE_END: u64 = 1_000_000;

/// Three voters and a replica, identified by their ports, with one event and a consumer group.
struct Fixture {
    nodes: TestCluster,
    voters: [u16; 3],
    replica: u16,
    runtime: Runtime,
}

impl Fixture {
    fn start() -> Fixture {
        let mut nodes = TestCluster::new(3)
            .policy(Policy::WholeLog)
            // Pings would end some of the calls too, but only after half a minute.
            .options(&["keep_alive_interval_ms=600000"]);
        let first = nodes.first();
        let voters = [first, first + 1, first + 2];
        let replica = free_ports(1);
        nodes.add_node(
            replica,
            &["--replica", "--join", &voters.map(address).join(",")],
        );
        let cluster = Fixture {
            nodes: nodes.start(),
            voters,
            replica,
            runtime: Runtime::new().expect("a runtime"),
        };

        let server = url(first);
        run(&[
            "stream", "append", STREAM, "--type", "Placed", "--data", "{}", "--server", &server,
        ])
        .exits(0);
        eventually("the group exists", || {
            (run(&["group", "create", STREAM, GROUP, "--server", &server]).code == 0).then_some(())
        });
        cluster
    }

    /// Returns the leader and the two followers.
    fn roles(&self) -> (u16, [u16; 2]) {
        eventually("one leader", || {
            let followers: Vec<u16> = self
                .voters
                .into_iter()
                .filter(|port| state(*port) == "follower")
                .collect();
            let leader = self
                .voters
                .into_iter()
                .find(|port| state(*port) == "leader")?;
            Some((leader, followers.try_into().ok()?))
        })
    }

    fn channel(&self, port: u16) -> Channel {
        let endpoint =
            Endpoint::from_shared(format!("http://127.0.0.1:{port}")).expect("an address");
        self.runtime
            .block_on(endpoint.connect())
            .expect("the node listens")
    }

    fn subscribe(&self, port: u16) -> Result<OpenCall, Status> {
        let mut client = StreamsClient::new(self.channel(port));
        self.open(client.read(Account::Application.request(read_request(
            read_options::CountOption::Subscription(Default::default()),
        ))))
    }

    /// Appends an event, and returns its position.
    fn append(&self, port: u16) -> u64 {
        let server = url(port);
        let appended = run(&[
            "stream", "append", STREAM, "--type", "Placed", "--data", "{}", "-o", "json",
            "--server", &server,
        ]);
        appended.exits(0).json()["position"]
            .as_u64()
            .expect("a position")
    }

    /// Starts to subscribe to `$all` after a position. The task returns the status of the response headers.
    fn subscribe_after(&self, channel: Channel, position: u64) -> OpenCall {
        let checkpoint = read_options::Position {
            commit_position: position,
            prepare_position: position,
        };
        let all = read_options::AllOptions {
            all_option: Some(read_options::all_options::AllOption::Position(checkpoint)),
        };
        let mut request = read_request(read_options::CountOption::Subscription(Default::default()));
        let options = request.options.as_mut().expect("options");
        options.stream_option = Some(read_options::StreamOption::All(all));

        let request = Account::Application.request(request);
        OpenCall(self.runtime.spawn(async move {
            match StreamsClient::new(channel).read(request).await {
                Ok(_) => Code::Ok,
                Err(status) => status.code(),
            }
        }))
    }

    /// Asserts that a follower accepts a checkpoint that only the other nodes have when the request arrives.
    fn assert_lagging_follower_accepts_checkpoint(&mut self) {
        eventually("the follower accepts the checkpoint", || {
            let (leader, [follower, _]) = self.roles();
            let channel = self.channel(follower);
            let tail = self.append(leader);

            // Open the connection and verify the password now, so that replication cannot win while they do.
            let first = self.subscribe_after(channel.clone(), tail);
            self.end_of(Ok(first));

            // The request waits in the socket while the others commit its position.
            self.nodes.pause(follower);
            let lagging = self.subscribe_after(channel, tail + 1);
            self.append(leader);
            self.nodes.resume(follower);

            // On a slow machine, the pause can be long enough to cut the follower off.
            let code = self.end_of(Ok(lagging));
            assert!(matches!(code, Code::Ok | Code::Unavailable), "{code:?}");
            (code == Code::Ok).then_some(())
        });
    }

    fn batch_append(&self, port: u16) -> Result<OpenCall, Status> {
        let mut client = StreamsClient::new(self.channel(port));
        self.open(
            client.batch_append(Account::Application.request(stream::pending::<BatchAppendReq>())),
        )
    }

    fn consume(&self, port: u16) -> Result<OpenCall, Status> {
        use groups::read_req::options::{StreamOption, UuidOption, uuid_option};
        let options = groups::read_req::Options {
            stream_option: Some(StreamOption::StreamIdentifier(stream_identifier())),
            group_name: GROUP.to_owned(),
            buffer_size: 10,
            uuid_option: Some(UuidOption {
                content: Some(uuid_option::Content::String(Empty {})),
            }),
        };
        let first = groups::ReadReq {
            content: Some(groups::read_req::Content::Options(options)),
        };
        let mut client = PersistentSubscriptionsClient::new(self.channel(port));
        self.open(
            client
                .read(Account::Application.request(stream::iter([first]).chain(stream::pending()))),
        )
    }

    /// Waits for the response headers of a call, and then discards its messages in the background.
    fn open<T: Send + 'static>(
        &self,
        call: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
    ) -> Result<OpenCall, Status> {
        let mut messages = self.runtime.block_on(call)?.into_inner();
        Ok(OpenCall(self.runtime.spawn(async move {
            loop {
                match messages.message().await {
                    Ok(Some(_)) => {}
                    Ok(None) => return Code::Ok,
                    Err(status) => return status.code(),
                }
            }
        })))
    }

    /// Opens one long call of each kind, over gRPC and HTTP.
    fn long_calls(&self, port: u16) -> LongCalls {
        LongCalls {
            subscription: self.subscribe(port).expect("a subscription"),
            batch_append: self.batch_append(port).expect("a batch append"),
            consumer: eventually("the group is served", || self.consume(port).ok()),
            event_source: event_source(port),
        }
    }

    /// Returns the status code with which a call ends.
    fn end_of(&self, call: Result<OpenCall, Status>) -> Code {
        match call {
            Ok(OpenCall(task)) => {
                let ended = self
                    .runtime
                    .block_on(async { tokio::time::timeout(WAIT_TIMEOUT, task).await });
                ended
                    .expect("the call ends")
                    .expect("its task does not panic")
            }
            Err(status) => status.code(),
        }
    }

    /// Reads the stream's event, with these headers.
    fn read(&self, port: u16, headers: &[(&'static str, &'static str)]) -> Code {
        let mut request =
            Account::Application.request(read_request(read_options::CountOption::Count(1)));
        for (name, value) in headers {
            request
                .metadata_mut()
                .insert(*name, value.parse().expect("ASCII"));
        }
        let mut client = StreamsClient::new(self.channel(port));
        self.end_of(self.open(client.read(request)))
    }

    /// Asserts everything that a node does once it has noticed that it is cut off.
    fn assert_cut_off(&self, port: u16, calls: LongCalls) {
        // Its clients are disconnected.
        assert_eq!(self.end_of(Ok(calls.subscription)), Code::Unavailable);
        assert_eq!(self.end_of(Ok(calls.batch_append)), Code::Unavailable);
        assert_eq!(self.end_of(Ok(calls.consumer)), Code::Unavailable);
        let mut events = String::new();
        (&calls.event_source)
            .read_to_string(&mut events)
            .expect("the HTTP subscription ends");
        assert!(events.contains("event: problem"), "{events}");

        // It attracts no new ones.
        assert_eq!(get(port, "/readyz").status, 503);
        assert_eq!(get(port, "/health/live").status, 503);

        // If it lacked an entry at its last contact, it counts as lagging until that contact has expired too.
        eventually("the node does not count as lagging", || {
            (state(port) != "catchingup").then_some(())
        });
        assert_eq!(state(port), "unknown");
        let members = get(port, "/gossip").json()["members"].take();
        assert!(
            members
                .as_array()
                .expect("a list")
                .iter()
                .all(|member| member["state"] == "Unknown"),
            "{members}"
        );
        let gossip = self
            .runtime
            .block_on(GossipClient::new(self.channel(port)).read(Empty {}));
        assert_eq!(
            gossip.expect_err("clients have to ask another seed").code(),
            Code::Unavailable
        );
        assert!(
            get(port, "/metrics")
                .body
                .contains("\nannals_raft_has_leader 0\n")
        );

        // It rejects whatever needs the rest of the cluster.
        assert_eq!(self.end_of(self.subscribe(port)), Code::Unavailable);
        let beyond = self.subscribe_after(self.channel(port), BEYOND_THE_END);
        assert_eq!(self.end_of(Ok(beyond)), Code::Unavailable);
        assert_eq!(self.end_of(self.batch_append(port)), Code::Unavailable);
        assert_eq!(self.end_of(self.consume(port)), Code::Unavailable);
        assert_eq!(get(port, "/api/subscribe?from=start").status, 503);
        assert_eq!(
            self.read(port, &[("requires-leader", "true")]),
            Code::Unavailable
        );
        assert_eq!(
            self.read(port, &[("annals-consistency", "linearizable")]),
            Code::Unavailable
        );
        assert_eq!(
            self.read(port, &[("annals-min-position", "1000000")]),
            Code::Unavailable
        );

        // It remains alive, and serves what it has.
        assert_eq!(get(port, "/livez").status, 200);
        assert_eq!(get(port, "/readyz?exclude=leader").status, 200);
        assert_eq!(self.read(port, &[]), Code::Ok);
    }
}

/// A streaming call. The task returns the status code with which it ends.
struct OpenCall(JoinHandle<Code>);

struct LongCalls {
    subscription: OpenCall,
    batch_append: OpenCall,
    consumer: OpenCall,
    event_source: TcpStream,
}

/// Returns the state that a node reports in `/info`.
fn state(port: u16) -> String {
    get(port, "/info").json()["state"]
        .as_str()
        .expect("a string")
        .to_owned()
}

fn stream_identifier() -> StreamIdentifier {
    StreamIdentifier {
        stream_name: STREAM.into(),
    }
}

fn read_request(count: read_options::CountOption) -> ReadReq {
    let stream = read_options::StreamOptions {
        stream_identifier: Some(stream_identifier()),
        revision_option: Some(read_options::stream_options::RevisionOption::Start(
            Empty {},
        )),
    };
    let options = read_req::Options {
        stream_option: Some(read_options::StreamOption::Stream(stream)),
        count_option: Some(count),
        filter_option: Some(read_options::FilterOption::NoFilter(Empty {})),
        uuid_option: Some(read_options::UuidOption {
            content: Some(read_options::uuid_option::Content::String(Empty {})),
        }),
        ..Default::default()
    };
    ReadReq {
        options: Some(options),
    }
}

/// Opens a subscription of the HTTP API, and reads the beginning of its response.
fn event_source(port: u16) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
    socket
        .set_read_timeout(Some(WAIT_TIMEOUT))
        .expect("a socket");
    let authorization = Account::Application.header();
    let request = format!(
        "GET /api/subscribe?from=start HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{authorization}\r\n\r\n"
    );
    socket
        .write_all(request.as_bytes())
        .expect("the node reads");
    let mut status_line = [0; 12];
    socket.read_exact(&mut status_line).expect("a response");
    assert_eq!(&status_line, b"HTTP/1.1 200");
    socket
}

#[test]
fn a_leader_without_a_quorum_and_its_replica_release_their_clients_and_recover() {
    let mut cluster = Fixture::start();
    let (leader, followers) = cluster.roles();
    let at_leader = cluster.long_calls(leader);
    let at_replica = cluster.long_calls(cluster.replica);

    // Only a quorum can confirm that the log ends before a checkpoint.
    let beyond = cluster.subscribe_after(cluster.channel(leader), BEYOND_THE_END);
    assert_eq!(cluster.end_of(Ok(beyond)), Code::InvalidArgument);

    // The replica continues to receive the leader's heartbeats.
    for port in followers {
        cluster.nodes.pause(port);
    }
    let beyond = cluster.subscribe_after(cluster.channel(leader), BEYOND_THE_END);
    assert_eq!(cluster.end_of(Ok(beyond)), Code::Unavailable);
    cluster.assert_cut_off(leader, at_leader);
    cluster.assert_cut_off(cluster.replica, at_replica);

    for port in followers {
        cluster.nodes.resume(port);
    }
    for port in [leader, cluster.replica] {
        wait_ready(port);
        eventually("subscriptions are accepted again", || {
            cluster.subscribe(port).ok()
        });
        eventually("consumers are accepted again", || {
            cluster.consume(port).ok()
        });
    }
}

#[test]
fn a_follower_releases_the_consumers_of_a_lost_leader_and_all_clients_once_it_is_alone() {
    let mut cluster = Fixture::start();
    let (leader, [follower, _]) = cluster.roles();

    // The follower is in the majority, but it relays its consumer to the paused leader.
    let relayed = eventually("the group is served", || cluster.consume(follower).ok());
    cluster.nodes.pause(leader);
    assert_eq!(cluster.end_of(Ok(relayed)), Code::Unavailable);

    cluster.nodes.resume(leader);
    cluster.voters.into_iter().for_each(wait_ready);
    let (leader, [follower, other]) = cluster.roles();
    let calls = cluster.long_calls(follower);
    cluster.nodes.pause(leader);
    cluster.nodes.pause(other);
    cluster.assert_cut_off(follower, calls);
}

#[test]
fn a_paused_follower_accepts_a_newer_checkpoint_and_loses_its_consumers_once_cut_off() {
    let mut cluster = Fixture::start();
    cluster.assert_lagging_follower_accepts_checkpoint();

    let (leader, [follower, _]) = cluster.roles();
    let consumers = || {
        let info = run(&[
            "group",
            "show",
            STREAM,
            GROUP,
            "-o",
            "json",
            "--server",
            &url(leader),
        ]);
        (info.code == 0).then(|| info.json()["consumers"].as_array().expect("a list").len())
    };
    let _relayed = eventually("the group is served", || cluster.consume(follower).ok());
    assert_eq!(consumers(), Some(1));

    cluster.nodes.pause(follower);
    eventually("the consumer has left the group", || {
        (consumers() == Some(0)).then_some(())
    });
}
