//! Starts a node in order and stops it in reverse.
//!
//! How an append travels: `docs/architecture.md#the-write-path`.
//!
//! # Stopping
//!
//! 1. Take the maintenance lease if it is available, so that no other node restarts meanwhile.
//! 2. Become unready, and end subscriptions with UNAVAILABLE so that clients move to another node.
//! 3. Transfer leadership and close the log, while the listener still serves peers.
//! 4. Stop accepting connections and wait for running calls.
//! 5. Abort whatever remains at the deadline.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use annals_access::first_admin::FirstAdmin;
use annals_access::identity::Secrets;
use annals_access::local_token::LocalToken;
use annals_access::users_file::{UsersFile, UsersFileError};
use annals_access::{Access, Directory};
use annals_archive::Archive;
use annals_background::Budget;
use annals_erasure::Erasures;
use annals_groups::Groups;
use annals_log::resumable::Resumable;
use annals_log::{Log, ProposalTracer};
use annals_projections::Projections;
use annals_raft::{Connect, Contact, Node, OpenError};
use annals_server_admin::{maintenance, scavenge, work};
use annals_server_common::leaving::Leaving;
use annals_server_common::limits::Quotas;
use annals_server_common::limits::pools::Pools;
use annals_server_common::overload::Overload;
use annals_server_config::{Config, ConfigError};
use annals_server_config::{memory, version};
use annals_server_monitoring::health::{self, Health};
use annals_server_monitoring::logs::Logs;
use annals_server_monitoring::metrics::Metrics;
use annals_server_monitoring::telemetry::Telemetry;
use annals_server_monitoring::telemetry::spans::Tracing;
use annals_server_transport::tls::{self, LoadError, Tls};
use annals_server_transport::{http, listener};
use annals_timers::Timers;
use axum::Router;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::RoutesBuilder;

use crate::context::Context;
use crate::web::MakeSite;
use crate::{seeds, waiting};

/// The time that clients have to receive the end of their calls during shutdown.
/// Limit (reads): the call is reset.
const FINAL_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// An error that prevents a node from running.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The location of the archive is invalid.
    #[error("cannot use `archive`")]
    Archive(#[source] annals_archive::LocationError),
    /// The node needs the archive, but has none.
    #[error(
        "this node has evicted events, whose only copy is in the archive: set `archive` again. To do without \
         one, restore the archive or a backup into a new directory"
    )]
    Evicted,
    /// The node cannot listen on the address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The data directory cannot be opened.
    #[error("cannot open the data directory {data}")]
    Open {
        /// The directory.
        data: String,
        /// The cause, and the remedy.
        #[source]
        source: OpenError,
    },
    /// The file with the first administrator's password cannot be read.
    #[error("cannot read `admin_password_file` {file}")]
    AdminPassword {
        /// The file.
        file: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The users file, or a password file that it names, cannot be used.
    #[error("cannot use `users_file` {file}")]
    UsersFile {
        /// The file.
        file: String,
        /// The cause.
        #[source]
        source: UsersFileError,
    },
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] LoadError),
    /// The local access token cannot be written to the data directory.
    #[error("cannot write the local access token in {data}")]
    LocalToken {
        /// The directory.
        data: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A peer showed that the node runs on an outdated copy of its disk.
    #[error("{0}")]
    Outdated(String),
}

/// A running node.
pub struct Server {
    context: Arc<Context>,
    admin: Arc<annals_server_admin::Context>,
    address: SocketAddr,
    listening: JoinHandle<()>,
    ticking: JoinHandle<()>,
    following_contact: JoinHandle<()>,
    explaining: JoinHandle<()>,
    grouping: JoinHandle<()>,
    projecting: JoinHandle<()>,
    auditing: JoinHandle<()>,
    reloading: Option<JoinHandle<()>>,
    scavenging: JoinHandle<()>,
    erasing: JoinHandle<()>,
    archiving: JoinHandle<()>,
    firing_timers: JoinHandle<()>,
    following_halts: JoinHandle<()>,
    maintaining: JoinHandle<()>,
    telemetry: Telemetry,
    stop_listening: CancellationToken,
    cut: CancellationToken,
}

/// Serves until `stop` is cancelled or a client asks the node to shut down, then stops gracefully.
/// If a `listener` is given, its address replaces the configured one.
///
/// # Errors
/// [`RunError`]: nothing was served; or [`RunError::Outdated`].
pub async fn run(
    config: Config,
    listener: Option<TcpListener>,
    stop: CancellationToken,
) -> Result<(), RunError> {
    let server = Server::start(config, listener).await?;
    let result = tokio::select! {
        () = stop.cancelled() => Ok(()),
        () = server.shutdown_asked() => Ok(()),
        failure = server.failed() => Err(failure),
    };
    server.stop().await;
    result
}

impl Server {
    /// Starts a node; returns when it listens, which is before it is ready.
    ///
    /// # Errors
    /// [`RunError`]: nothing is left running.
    pub async fn start(config: Config, listener: Option<TcpListener>) -> Result<Server, RunError> {
        Server::start_with(config, listener, Logs::default(), None).await
    }

    /// As [`Server::start`], for a process whose log can be read and controlled remotely, and that
    /// may have a console.
    ///
    /// # Errors
    /// As [`Server::start`].
    #[inline(never)]
    pub fn start_with(
        config: Config,
        listener: Option<TcpListener>,
        logs: Logs,
        site: Option<MakeSite>,
    ) -> BoxFuture<'static, Result<Server, RunError>> {
        // Boxed, or every program and test that starts a server would compile all of its tasks
        // again.
        Box::pin(Server::starting(config, listener, logs, site))
    }

    async fn starting(
        mut config: Config,
        listener: Option<TcpListener>,
        logs: Logs,
        site: Option<MakeSite>,
    ) -> Result<Server, RunError> {
        let interval = Duration::from_millis(config.archive_interval_ms);
        let local_days = config.archive_local_days.map(u64::from);
        let local_age = local_days.map(|days| Duration::from_hours(24 * days));
        let open_archive = |location| annals_archive::Settings::new(location, interval, local_age);
        let archive_settings = config.archive.as_deref().map(open_archive).transpose();
        let archive_settings = archive_settings.map_err(RunError::Archive)?;

        // Bind before touching the disk: a port that is in use is the most common error, and must
        // not leave a half-opened node.
        let listener = match listener {
            Some(listener) => listener,
            None => {
                config.validate()?;
                listener::listen(config.listen).map_err(|source| RunError::Listen {
                    address: config.listen,
                    source,
                })?
            }
        };
        let address = listener.local_addr().map_err(|source| RunError::Listen {
            address: config.listen,
            source,
        })?;
        config.listen = address;
        config.validate()?;

        memory::log_budgets(&config);

        // Load everything that the configuration refers to, then open the data directory.
        let first_admin = first_admin(&config)?;
        let users_file = users_file(&config)?;
        let metrics = Metrics::with_background(background_budget(&config));
        let telemetry = Telemetry::start(&config).map_err(ConfigError::from)?;
        let tls = Tls::open(&config, &metrics)?;
        let peers = tls::peers::connector(&config, tls.as_ref());
        let node = open(&config, peers, metrics.clone()).await?;
        let status = node.status();
        if let Err(rejection) = config.validate_members(&status) {
            node.shutdown().await;
            return Err(rejection.into());
        }
        if config.archive.is_none() && node.store().eviction().last.get() > 0 {
            node.shutdown().await;
            return Err(RunError::Evicted);
        }
        if let Some(member) = status
            .members
            .iter()
            .find(|member| member.id == status.node)
            && member.replica != config.replica
        {
            tracing::warn!(
                configured = config.replica,
                actual = member.replica,
                "replica has no effect: a member keeps the role with which it joined; replace the node to change it"
            );
        }
        if config.is_open_to_others() {
            let why = if config.asks_who() {
                "no TLS; passwords and events are sent in clear text, and anyone who can reach \
                 this address can impersonate a node"
            } else {
                "no TLS and no authentication; anyone who can reach this address can read and \
                 write all data"
            };
            tracing::warn!(listen = %config.listen, "INSECURE: {why}");
        }
        let local_token = match LocalToken::leave(&config.data) {
            Ok(token) => token,
            Err(source) => {
                node.shutdown().await;
                return Err(RunError::LocalToken {
                    data: config.data.display().to_string(),
                    source,
                });
            }
        };
        // Build the state that request handlers share.
        let stopping = CancellationToken::new();
        let tracing = telemetry.tracing(&config);
        let directory = Arc::new(Directory::new(users_file));
        let log = log_of(
            &node,
            &config,
            directory.clone(),
            tracing.clone(),
            &stopping,
        );
        let secrets = Secrets::new(config.auth_secrets_dir.clone());
        let access = Arc::new(Access::new(
            log.clone(),
            directory,
            local_token,
            secrets,
            &config.data,
        ));
        let projections = Arc::new(Projections::new(
            log.clone(),
            access.clone(),
            projection_settings(&config),
        ));
        let groups = Arc::new(Groups::new(log.clone()));
        let erasures = Arc::new(Erasures::new(log.clone(), projections.clone()));
        let archive = Arc::new(Archive::new(
            log.clone(),
            erasures.clone(),
            archive_settings,
        ));
        let timers = Arc::new(Timers::new(log.clone()));
        let health = Arc::new(Health::new(access.clone(), log.clone()));
        let overload = Overload::new(Duration::from_millis(config.append_latency_target_ms));
        let common = Arc::new(annals_server_common::context::Context {
            node: node.clone(),
            log: log.clone(),
            config: config.clone(),
            metrics: metrics.clone(),
            access: access.clone(),
            pools: Arc::new(Pools::new(&config)),
            callers: Quotas::new(&config),
            leaving: Leaving::new(&stopping),
            stopping,
        });
        let is_overloaded = {
            let overload = overload.clone();
            Box::new(move || overload.is_overloaded())
        };
        let monitoring = Arc::new(annals_server_monitoring::context::Context {
            node,
            log: log.clone(),
            config: config.clone(),
            metrics,
            logs: logs.clone(),
            health: health.clone(),
            access: access.clone(),
            groups: groups.clone(),
            projections: projections.clone(),
            erasures: erasures.clone(),
            archive: archive.clone(),
            timers: timers.clone(),
            is_overloaded,
        });

        // Give each API the parts that it uses. The routes have no fallback, because the transport has one.
        let streams = annals_server_streams::Context::new(&common, &projections, &overload);
        let admin = annals_server_admin::Context::new(&common, &monitoring, &groups, &erasures);
        let mut routes = RoutesBuilder::from(Router::new());
        let streams_service = annals_server_streams::add_routes(&mut routes, &streams);
        let restart_groups = annals_server_groups::add_routes(&mut routes, &common, &groups);
        annals_server_projections::add_routes(&mut routes, &common, &projections, &erasures);
        annals_server_backup::add_routes(&mut routes, &common, &erasures);
        annals_server_admin::add_routes(&mut routes, &admin, restart_groups);
        let transport =
            annals_server_transport::Context::new(&common, &monitoring, overload, tracing);
        let context = Arc::new(Context {
            common,
            logs,
            health,
        });

        // Start the background tasks and the listener. Nothing below can fail.
        context.health.tick();

        spawn(annals_access::users_file::keep(access.clone()));
        spawn(annals_access::ldap::keep(access.clone()));
        if context.log.requires_authentication() {
            spawn(annals_access::tokens::keep(access.clone()));
            spawn(annals_access::first_admin::mint(
                access,
                config.data.clone(),
                first_admin,
            ));
        }
        let stop_listening = CancellationToken::new();
        let cut = CancellationToken::new();
        let site = site.map(|make| make(&context));
        let app = http::App::new(&transport, routes, streams_service, site);
        let server = listener::Listener::new(app, &transport, tls.clone(), &stop_listening, &cut);
        let scavenging = futures::future::join4(
            scavenge::expiry::run(admin.clone()),
            scavenge::schedule::run(admin.clone()),
            scavenge::drive(admin.clone()),
            scavenge::compact_reclaimed(admin.clone()),
        );
        Ok(Server {
            listening: server.spawn(listener),
            ticking: spawn(tick(context.clone(), transport, streams)),
            following_contact: spawn(follow_contact(context.clone())),
            explaining: spawn(waiting::log_while_unready(context.clone())),
            grouping: spawn(groups.run(context.leaving.watch())),
            projecting: spawn(projections.run()),
            auditing: spawn(async move { log.write_audit_trail().await }),
            reloading: tls.map(|tls| spawn(tls.reload(context.stopping.clone()))),
            scavenging: spawn(scavenging.map(|_| ())),
            erasing: spawn(erasures.run()),
            archiving: spawn(archive.run()),
            firing_timers: spawn(timers.run()),
            following_halts: spawn(work::keep(admin.clone())),
            maintaining: spawn(maintenance::keep(admin.clone())),
            telemetry,
            context,
            admin,
            address,
            stop_listening,
            cut,
        })
    }

    /// Returns the state that request handlers use.
    pub fn context(&self) -> &Arc<Context> {
        &self.context
    }

    /// Returns the address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns when a client has requested a shutdown. The caller then has to stop it.
    pub async fn shutdown_asked(&self) {
        self.admin.shutdown_asked.cancelled().await;
    }

    /// Waits for a fatal error that requires this server to stop. Usually never returns.
    pub async fn failed(&self) -> RunError {
        RunError::Outdated(self.context.node.outdated().await)
    }

    /// Stops gracefully, within `shutdown_timeout_ms`.
    pub async fn stop(self) {
        let timeout = self.context.config.shutdown_timeout();
        let deadline = tokio::time::Instant::now() + timeout;
        tracing::info!("stopping");
        maintenance::before_stop(&self.admin).await;
        self.context.health.drain();
        self.context.stopping.cancel();
        // Stop the background tasks first: consumer groups append their final checkpoints, which
        // needs a running node.
        let _ = tokio::time::timeout_at(deadline, self.grouping).await;
        let _ = tokio::time::timeout_at(deadline, self.projecting).await;
        let _ = tokio::time::timeout_at(deadline, self.auditing).await;
        let _ = tokio::time::timeout_at(deadline, self.scavenging).await;
        let _ = tokio::time::timeout_at(deadline, self.erasing).await;
        let _ = tokio::time::timeout_at(deadline, self.archiving).await;
        let _ = tokio::time::timeout_at(deadline, self.firing_timers).await;
        let _ = tokio::time::timeout_at(deadline, self.following_halts).await;
        self.context.log.note_orderly_stop();
        let _ = tokio::time::timeout_at(deadline, self.maintaining).await;
        self.context.logs.note_stopping();
        // Keep the listener running, because the leadership transfer needs peers.
        if tokio::time::timeout_at(deadline, self.context.node.shutdown())
            .await
            .is_err()
        {
            tracing::warn!(
                ?timeout,
                "the node did not stop in time; it will recover at the next start"
            );
        }
        self.stop_listening.cancel();
        let mut listening = self.listening;
        // Every call has its response now, so only slow clients remain. They can resume elsewhere,
        // and must not prolong the downtime.
        let flush_deadline = deadline.min(tokio::time::Instant::now() + FINAL_RESPONSE_TIMEOUT);
        if tokio::time::timeout_at(flush_deadline, &mut listening)
            .await
            .is_err()
        {
            tracing::warn!("aborting calls whose clients did not read the final response in time");
            self.cut.cancel();
            // Nothing blocks any more, so this returns immediately.
            let _ = listening.await;
        }
        self.context.access.local_token().take_away();
        self.ticking.abort();
        self.following_contact.abort();
        self.explaining.abort();
        if let Some(reloading) = self.reloading {
            reloading.abort();
        }
        self.telemetry.stop().await;
        tracing::info!("stopped");
    }
}

/// Loads the files and the environment variables that a node reads before it opens its data directory.
///
/// # Errors
/// The [`RunError`] with which the node would not start.
pub async fn check(config: &Config) -> Result<(), RunError> {
    first_admin(config)?;
    users_file(config)?;
    Tls::open(config, &Metrics::with_background(background_budget(config)))?;

    // Without spans, the exporter does not connect.
    let telemetry = Telemetry::start(config).map_err(ConfigError::from)?;
    telemetry.stop().await;
    Ok(())
}

/// Starts a task. It is boxed, because tokio's task machinery is compiled again for each type of future.
fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(task.boxed())
}

fn first_admin(config: &Config) -> Result<FirstAdmin, RunError> {
    let file = config.admin_password_file.as_deref();
    FirstAdmin::read(file).map_err(|source| RunError::AdminPassword {
        file: file
            .map(|file| file.display().to_string())
            .unwrap_or_default(),
        source,
    })
}

fn users_file(config: &Config) -> Result<Option<UsersFile>, RunError> {
    let Some(file) = &config.users_file else {
        return Ok(None);
    };
    let opened = UsersFile::open(file).map_err(|source| RunError::UsersFile {
        file: file.display().to_string(),
        source,
    })?;
    Ok(Some(opened))
}

async fn open(
    config: &Config,
    connect: Arc<dyn Connect>,
    metrics: Metrics,
) -> Result<Node, RunError> {
    let node = annals_raft::Config {
        bootstrap: config.bootstrap.clone(),
        bootstrap_wait_heartbeats: config.bootstrap_wait_heartbeats,
        seeds: seeds::of(config),
        expect: config.bootstrap_expect as usize,
        announce_to: config.announce_to.clone(),
        announce_ip: announced_ip(config),
        name: config.own_name(),
        replica: config.replica,
        leave_on_shutdown: config.leave_on_shutdown,
        voters_max: config.voters_max as usize,
        version: version::VERSION.to_owned(),
        store: annals_store::Options {
            memtable_bytes: bytes(config.budgets().memtable),
            block_cache_bytes: bytes(config.budgets().block_cache),
            ring_bytes: bytes(config.budgets().ring),
            compression: match config.compression {
                annals_server_config::Compression::Lz4 => annals_store::Compression::Lz4,
                annals_server_config::Compression::Zstd => annals_store::Compression::Zstd,
            },
            ..annals_store::Options::default()
        },
        heartbeat: Duration::from_millis(config.heartbeat_ms),
        election_min: Duration::from_millis(config.election_min_ms),
        election_max: Duration::from_millis(config.election_max_ms),
        append_queue_bytes: bytes(config.budgets().append_queue),
        log_keep_bytes: config.log_keep_bytes,
        background: metrics.background().clone(),
        catch_up_bytes_per_second: config.catch_up_bytes_per_second,
        log_keep_entries: config.log_keep_entries,
        disk_reserve_bytes: config.disk_reserve_bytes,
        connect,
        priority: config.node_priority,
        clock_ahead_max: Duration::from_millis(config.clock_ahead_max_ms),
        observer: Arc::new(metrics),
        ..annals_raft::Config::new(&config.data, config.own_address())
    };
    Node::open(node).await.map_err(|source| RunError::Open {
        data: config.data.display().to_string(),
        source,
    })
}

/// Rejects a data directory of another format, for a caller that writes into it before a node starts.
///
/// # Errors
/// [`RunError::Open`], as the node would return it.
pub fn check_format(data: &std::path::Path) -> Result<(), RunError> {
    annals_raft::check_format(data).map_err(|source| RunError::Open {
        data: data.display().to_string(),
        source,
    })
}

fn background_budget(config: &Config) -> Arc<Budget> {
    let settings = annals_background::Settings {
        tolerance: 1.0 + config.background_latency_increase_percent as f64 / 100.0,
        share_min: config.background_min_ms_per_second as f64 / 1_000.0,
    };
    Arc::new(Budget::new(settings))
}

/// Returns the IP address to announce, if the configuration determines it.
fn announced_ip(config: &Config) -> Option<IpAddr> {
    let listen = config.listen.ip();
    if config.announce_ip.is_none() && config.announce_to.is_some() && !listen.is_unspecified() {
        return Some(listen);
    }
    config.announce_ip
}

/// Creates the handle through which every part of this process reads and writes the log.
fn log_of(
    node: &Node,
    config: &Config,
    directory: Arc<Directory>,
    tracing: Option<Tracing>,
    stopping: &CancellationToken,
) -> Arc<Log> {
    let settings = annals_log::Settings {
        requires_authentication: config.asks_who(),
        salts_events: config.salt_events,
        write_timeout: config.write_timeout(),
        request_timeout: config.request_timeout(),
    };
    let tracer = tracing.map(|tracing| Box::new(tracing) as Box<dyn ProposalTracer>);
    Arc::new(Log::new(
        node.clone(),
        settings,
        directory,
        Resumable::open(&config.data, config.pause_work),
        tracer,
        stopping.clone(),
    ))
}

fn projection_settings(config: &Config) -> annals_projections::Settings {
    annals_projections::Settings {
        placement: config.projections_placement,
        on_error: config.projections_on_error,
        sandbox: config.projections_sandbox,
        memory_bytes_max: config.projections_memory_bytes,
    }
}

/// Reports progress to the liveness check, ends the calls whose credentials have ended, and releases
/// the buffers of stalled clients.
async fn tick(
    context: Arc<Context>,
    transport: Arc<annals_server_transport::Context>,
    streams: Arc<annals_server_streams::Context>,
) {
    let mut interval = tokio::time::interval(health::TICK);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        context.health.tick();
        transport.sweep().await;
        streams.sweep();
    }
}

/// Ends long calls when this node loses contact with its cluster, and accepts them again
/// afterwards.
async fn follow_contact(context: Arc<Context>) {
    let mut contact = context.node.watch_contact();
    loop {
        let is_cut_off = *contact.borrow_and_update() != Contact::Current;
        context.leaving.set_cut_off(is_cut_off);
        if contact.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the path patterns of the HTTP routes that the node serves itself. All others go to its
/// [`annals_server_common::site::Site`].
pub fn node_paths() -> Vec<&'static str> {
    http::node_paths()
}

fn bytes(configured: u64) -> usize {
    usize::try_from(configured).unwrap_or(usize::MAX)
}
