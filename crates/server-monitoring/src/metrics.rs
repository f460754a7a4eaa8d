//! All metrics of a node, each declared together with its help text.
//!
//! `annals reference metrics` prints the declarations, so no metric can exist without help text or
//! outside these files. Label cardinality is bounded: a value is never a stream name or anything
//! else that a client can choose freely.
//!
//! Counters and histograms are updated where things happen (handlers, the [`observer`] that
//! replication calls, the gRPC layer). Gauges that mirror the node's state are read from it at each
//! scrape.

mod api_keys;
mod archive;
mod background;
mod backups;
mod declare;
mod disk;
mod erasure;
mod groups;
mod ldap;
mod observer;
mod operation;
mod projections;
mod providers;
mod quotas;
mod raft;
mod redaction;
mod scavenge;
mod schemas;
mod scrape;
mod selects;
mod tls;
mod users_file;
mod work;

use std::sync::Arc;
use std::time::Duration;

use annals_background::Budget;
use annals_server_config::version;
use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{
    Encoder as _, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    Registry, TextEncoder,
};

use self::api_keys::ApiKeyGauges;
use self::archive::ArchiveMetrics;
use self::background::Background;
use self::backups::BackupGauges;
pub use self::declare::Declaration;
use self::declare::{Declarator, EVENTS};
use self::disk::DiskMetrics;
use self::erasure::ErasureMetrics;
use self::groups::GroupMetrics;
use self::ldap::LdapMetrics;
use self::operation::Operation;
use self::projections::ProjectionMetrics;
use self::providers::ProviderMetrics;
use self::quotas::QuotaMetrics;
use self::raft::RaftMetrics;
use self::scavenge::Scavenges;
use self::schemas::SchemaMetrics;
use self::selects::SelectMetrics;
use self::tls::Tls;
pub use self::tls::TlsFile;
use self::users_file::UsersFileGauges;
use self::work::WorkMetrics;
use crate::time::unix_seconds;

/// All metrics of one node. Cloning shares them.
#[derive(Clone)]
pub struct Metrics(Arc<Inner>);

struct Inner {
    registry: Registry,
    declarations: Vec<Declaration>,

    node_info: IntGaugeVec,
    ready: IntGauge,
    connections: IntGauge,
    connections_refused: IntCounter,
    tls: Tls,

    append_requests: IntCounterVec,
    append_duration: HistogramVec,
    append_batch_events: Histogram,
    append_overloaded: IntGauge,
    events_appended: IntCounter,
    bytes_appended: IntCounter,

    read_requests: IntCounterVec,
    read_duration: HistogramVec,
    events_read: IntCounter,
    scan_examined: IntCounter,

    subscriptions_active: IntGaugeVec,
    subscriptions: IntCounterVec,
    subscription_slow: IntCounter,
    readers_parked: IntCounter,

    groups: GroupMetrics,
    projections: ProjectionMetrics,
    selects: SelectMetrics,
    raft: RaftMetrics,
    disk: DiskMetrics,
    scavenge: Scavenges,
    erasure: ErasureMetrics,
    archive: ArchiveMetrics,
    work: WorkMetrics,
    schemas: SchemaMetrics,
    background: Background,
    quotas: QuotaMetrics,
    operation: Operation,
    users_file: UsersFileGauges,
    ldap: LdapMetrics,
    providers: ProviderMetrics,
    api_keys: ApiKeyGauges,
    backups: BackupGauges,
    lease_held: IntGauge,
    drain_waiting: IntGauge,

    grpc_handled: IntCounterVec,
    grpc_seconds: HistogramVec,
    grpc_inflight: IntGaugeVec,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates all metrics, at zero.
    pub fn new() -> Self {
        let budget = Budget::new(annals_background::Settings::default());
        Self::with_background(Arc::new(budget))
    }

    /// Returns the background budget that these metrics describe.
    pub fn background(&self) -> &Arc<Budget> {
        &self.0.background.budget
    }

    /// Returns the counters of selects.
    pub fn selects(&self) -> &SelectMetrics {
        &self.0.selects
    }

    /// As [`Metrics::new`]. The latencies of writes are also reported to this budget.
    pub fn with_background(budget: Arc<Budget>) -> Self {
        let mut d = Declarator {
            registry: Registry::new(),
            declarations: Vec::new(),
            group: "build",
        };

        let build_info = d.gauges(
            "annals_build_info",
            &["version", "commit", "rustc"],
            "Always 1; the labels identify the build.",
        );
        build_info
            .with_label_values(&[version::VERSION, version::COMMIT, version::RUSTC])
            .set(1);

        d.group = "node";
        let node_info = d.gauges(
            "annals_node_info",
            &["node", "role", "phase", "address"],
            "Always 1; the labels identify this node and its current role and phase.",
        );
        let started = d.real_gauge(
            "annals_start_timestamp_seconds",
            "When the process started, in Unix seconds.",
        );
        started.set(unix_seconds());
        let ready = d.gauge(
            "annals_ready",
            "1 if this node is ready, as reported at /readyz, else 0.",
        );
        let connections = d.gauge("annals_connections", "Open client and peer connections.");
        let connections_refused = d.counter(
            "annals_connections_refused_total",
            "Connections rejected because `connections_max` or `connections_per_address_max` was \
             reached.",
        );
        d.process();
        let tls = Tls::declare(&mut d);

        d.group = "append";
        let append_requests = d.counters(
            "annals_append_requests_total",
            &["api", "result"],
            "Completed append, delete and tombstone requests, by result.",
        );
        let append_duration = d.histograms(
            "annals_append_duration_seconds",
            &["api"],
            "Append latency in seconds, from the parsed request to the response, including \
             replication.",
        );
        let append_batch_events = d.histogram(
            "annals_append_batch_events",
            &EVENTS,
            "Number of events in a successful append.",
        );
        let append_overloaded = d.gauge(
            "annals_append_overloaded",
            "1 while this node rejects or delays appends to keep their latency at \
             `append_latency_target_ms`, else 0.",
        );
        let events_appended = d.counter(
            "annals_events_appended_total",
            "Events that clients appended through this node.",
        );
        let bytes_appended = d.counter(
            "annals_bytes_appended_total",
            "Bytes (type, metadata, data) of the events that clients appended through this node.",
        );

        d.group = "read";
        let read_requests = d.counters(
            "annals_read_requests_total",
            &["api", "result"],
            "Completed reads, by result. Subscriptions are counted separately.",
        );
        let read_duration = d.histograms(
            "annals_read_duration_seconds",
            &["api"],
            "Read latency in seconds, from the parsed request until the last event is passed to \
             the connection.",
        );
        let events_read = d.counter(
            "annals_events_read_total",
            "Events sent to clients, by reads, scans and subscriptions.",
        );
        let scan_examined = d.counter(
            "annals_scan_events_examined_total",
            "Events that scans have examined, whether or not they matched.",
        );

        d.group = "subscription";
        let subscriptions_active = d.gauges(
            "annals_subscriptions_active",
            &["kind"],
            "Subscriptions that are open on this node.",
        );
        let subscriptions = d.counters(
            "annals_subscriptions_total",
            &["kind"],
            "Subscriptions that were opened on this node.",
        );
        let subscription_slow = d.counter(
            "annals_subscription_slow_total",
            "Times a live subscription fell more than a page behind and was caught up from the log.",
        );
        let readers_parked = d.counter(
            "annals_readers_parked_total",
            "Reads and subscriptions whose client stalled for `stall_timeout_ms`, each counted \
             once.",
        );

        let groups = GroupMetrics::declare(&mut d);
        let projections = ProjectionMetrics::declare(&mut d);
        let selects = SelectMetrics::declare(&mut d);
        let raft = RaftMetrics::declare(&mut d);
        let disk = DiskMetrics::declare(&mut d);
        let scavenge = Scavenges::declare(&mut d);
        let erasure = ErasureMetrics::declare(&mut d);
        let archive = ArchiveMetrics::declare(&mut d);
        let work = WorkMetrics::declare(&mut d);
        let schemas = SchemaMetrics::declare(&mut d);
        let background = Background::declare(&mut d, budget);
        let quotas = QuotaMetrics::declare(&mut d);
        let operation = Operation::declare(&mut d);
        let users_file = UsersFileGauges::declare(&mut d);
        let ldap = LdapMetrics::declare(&mut d);
        let providers = ProviderMetrics::declare(&mut d);
        let api_keys = ApiKeyGauges::declare(&mut d);
        let backups = BackupGauges::declare(&mut d);
        d.group = "maintenance";
        let lease_held = d.gauge(
            "annals_maintenance_lease_held",
            "1 if this node holds the cluster's maintenance lease because it is drained or \
             restarting, else 0.",
        );
        let drain_waiting = d.gauge(
            "annals_drain_waiting_seconds",
            "How long a drain or a stop hook has been waiting on this node, for example for a voter \
             that is down; 0 if none is waiting.",
        );

        d.group = "grpc";
        let grpc_handled = d.counters(
            "grpc_server_handled_total",
            &["grpc_service", "grpc_method", "grpc_code"],
            "Completed gRPC calls, by status code. Calls to unknown methods count as `unknown`.",
        );
        let grpc_seconds = d.histograms(
            "grpc_server_handling_seconds",
            &["grpc_service", "grpc_method"],
            "gRPC latency in seconds, from the request headers to the final status. For \
             subscriptions, the time they were open.",
        );
        let grpc_inflight = d.gauges(
            "annals_grpc_inflight",
            &["grpc_service", "grpc_method"],
            "gRPC calls in progress.",
        );

        Metrics(Arc::new(Inner {
            registry: d.registry,
            declarations: d.declarations,
            node_info,
            ready,
            connections,
            connections_refused,
            tls,
            append_requests,
            append_duration,
            append_batch_events,
            append_overloaded,
            events_appended,
            bytes_appended,
            read_requests,
            read_duration,
            events_read,
            scan_examined,
            subscriptions_active,
            subscriptions,
            subscription_slow,
            readers_parked,
            groups,
            projections,
            selects,
            raft,
            disk,
            scavenge,
            erasure,
            archive,
            work,
            schemas,
            background,
            quotas,
            operation,
            users_file,
            ldap,
            providers,
            api_keys,
            backups,
            lease_held,
            drain_waiting,
            grpc_handled,
            grpc_seconds,
            grpc_inflight,
        }))
    }

    /// Returns all declarations, in their order.
    pub fn declarations(&self) -> &[Declaration] {
        &self.0.declarations
    }

    /// Returns the declarations as a Markdown table.
    pub fn markdown(&self) -> String {
        let mut table =
            String::from("| group | metric | type | labels | meaning |\n|---|---|---|---|---|\n");
        for Declaration {
            group,
            name,
            kind,
            labels,
            help,
        } in self.declarations()
        {
            let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
            table.push_str(&format!(
                "| {group} | `{name}` | {kind} | {} | {help} |\n",
                labels.join(", ")
            ));
        }
        table
    }

    /// Returns all metrics in Prometheus' text format, without refreshing them.
    pub fn render(&self) -> Vec<u8> {
        encode(&self.0.registry.gather())
    }

    /// Counts a completed append, delete or tombstone request. `result` is one of a fixed set, such
    /// as `ok`, `wrong_expected_version` or `not_leader`.
    pub fn append_finished(
        &self,
        api: &'static str,
        result: &'static str,
        took: Duration,
        events: usize,
        bytes: usize,
    ) {
        let inner = &self.0;
        inner
            .append_requests
            .with_label_values(&[api, result])
            .inc();
        inner
            .append_duration
            .with_label_values(&[api])
            .observe(took.as_secs_f64());
        if result == "ok" {
            inner.append_batch_events.observe(events as f64);
            inner.events_appended.inc_by(events as u64);
            inner.bytes_appended.inc_by(bytes as u64);
        }
    }

    /// Counts an append that was rejected before it was parsed, and therefore has no latency.
    pub fn append_rejected(&self, api: &'static str, failure: &annals_log::Failure) {
        self.0
            .append_requests
            .with_label_values(&[api, failure.label()])
            .inc();
    }

    /// Records the end of a counted read.
    pub fn read_finished(
        &self,
        api: &'static str,
        result: &'static str,
        took: Duration,
        events: usize,
    ) {
        let inner = &self.0;
        inner.read_requests.with_label_values(&[api, result]).inc();
        inner
            .read_duration
            .with_label_values(&[api])
            .observe(took.as_secs_f64());
        inner.events_read.inc_by(events as u64);
    }

    /// Counts events that a scan has examined.
    pub fn scan_examined(&self, events: u64) {
        self.0.scan_examined.inc_by(events);
    }

    /// Counts events that a subscription sent.
    pub fn events_sent(&self, events: usize) {
        self.0.events_read.inc_by(events as u64);
    }

    /// Counts a live subscription that fell behind by more than one page.
    pub fn subscription_fell_behind(&self) {
        self.0.subscription_slow.inc();
    }

    /// Counts a new subscription. It counts as open until the guard is dropped.
    pub fn subscription(&self, kind: &'static str) -> Counted {
        self.0.subscriptions.with_label_values(&[kind]).inc();
        Counted::new(self.0.subscriptions_active.with_label_values(&[kind]))
    }

    /// Returns the number of open subscriptions of all kinds.
    pub fn subscriptions_open(&self) -> usize {
        let families = self.0.subscriptions_active.collect();
        let open: f64 = families
            .iter()
            .flat_map(|family| family.get_metric())
            .map(|metric| metric.get_gauge().get_value())
            .sum();
        open as usize
    }

    /// Counts readers that were parked for the first time.
    pub fn readers_parked(&self, readers: usize) {
        self.0.readers_parked.inc_by(readers as u64);
    }

    /// Counts a connection as open until the guard is dropped.
    pub fn connection(&self) -> Counted {
        Counted::new(self.0.connections.clone())
    }

    /// Counts a connection that was rejected because of a limit.
    pub fn connection_refused(&self) {
        self.0.connections_refused.inc();
    }

    /// Sets the time at which the first certificate of a file expires, in Unix seconds.
    pub fn tls_expires(&self, file: TlsFile, at: i64) {
        self.0
            .tls
            .expiry
            .with_label_values(&[file.as_str()])
            .set(at);
    }

    /// Counts a certificate change, which was either loaded or rejected.
    pub fn tls_reloaded(&self, loaded: bool) {
        self.0
            .tls
            .reloads
            .with_label_values(&[if loaded { "ok" } else { "rejected" }])
            .inc();
    }

    /// Counts a connection that ended before its first request. `reason` is one of a fixed set.
    pub fn tls_handshake_failed(&self, reason: &'static str) {
        self.0
            .tls
            .handshakes_failed
            .with_label_values(&[reason])
            .inc();
    }

    /// Records that the configuration was read again, and whether it is usable.
    pub fn config_reloaded(&self, usable: bool) {
        self.0.operation.reloaded(usable);
    }

    /// Counts a call as running until the guard is dropped.
    pub fn call(&self, service: &str, method: &str) -> Counted {
        Counted::new(self.0.grpc_inflight.with_label_values(&[service, method]))
    }

    /// Records the end of a call and its status.
    pub fn call_finished(&self, service: &str, method: &str, code: &str, took: Duration) {
        self.0
            .grpc_handled
            .with_label_values(&[service, method, code])
            .inc();
        self.0
            .grpc_seconds
            .with_label_values(&[service, method])
            .observe(took.as_secs_f64());
    }
}

/// A guard that keeps a gauge incremented until it is dropped.
#[must_use = "the gauge is decremented when this is dropped"]
pub struct Counted(IntGauge);

impl Counted {
    fn new(gauge: IntGauge) -> Self {
        gauge.inc();
        Counted(gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn encode(gathered: &[MetricFamily]) -> Vec<u8> {
    let mut text = Vec::with_capacity(64 * 1024);
    TextEncoder::new()
        .encode(gathered, &mut text)
        .expect("encoding declared metrics into a Vec cannot fail");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_has_help_and_a_valid_name() {
        let metrics = Metrics::new();
        for declaration in metrics.declarations() {
            let Declaration {
                name, kind, help, ..
            } = declaration;
            assert!(help.len() > 10 && help.ends_with('.'), "{name}: {help}");
            assert_eq!(
                *kind == "counter",
                name.ends_with("_total"),
                "{name} is a {kind}"
            );
            assert!(
                ["annals_", "grpc_", "process_"]
                    .iter()
                    .any(|prefix| name.starts_with(prefix)),
                "{name}"
            );
        }
    }

    #[test]
    fn recorded_values_are_rendered() {
        let metrics = Metrics::new();
        metrics.append_finished("append", "ok", Duration::from_millis(3), 7, 700);
        metrics.append_finished("append", "not_leader", Duration::from_millis(1), 7, 700);
        let guard = metrics.subscription("stream");
        let text = String::from_utf8(metrics.render()).expect("text");
        assert!(
            text.contains("annals_events_appended_total 7\n"),
            "a rejected append appends nothing\n{text}"
        );
        assert!(
            text.contains("annals_append_requests_total{api=\"append\",result=\"not_leader\"} 1\n")
        );
        assert_eq!(metrics.subscriptions_open(), 1);
        drop(guard);
        assert_eq!(metrics.subscriptions_open(), 0);
    }

    #[test]
    fn the_table_has_a_row_for_each_metric() {
        let metrics = Metrics::new();
        assert_eq!(
            metrics.markdown().lines().count(),
            metrics.declarations().len() + 2
        );
    }
}
