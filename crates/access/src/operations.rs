//! The declarations of all RPCs that clients can call: who may call each, its name in the audit trail,
//! and the quota of its responses.
//!
//! The server denies an RPC that is not declared here. Calls between nodes are not declared, because
//! certificates authorize them. The permission matrix in `tests/system` states the expected
//! permissions independently, and must not be derived from this table.

use annals_log::{Caller, Failure, Log};

/// The declaration of one RPC.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    method: &'static str,
    permission: Permission,
    /// The name under which denials and changes are audited. Empty if there is no fixed permission.
    pub name: &'static str,
    /// What bounds the memory of its responses.
    pub quota: Quota,
    /// Whether the call has writes in flight, to which it must respond before it is ended.
    pub streams_writes: bool,
}

/// Who may call an RPC. Its handler may require more, depending on the request.
#[derive(Clone, Copy, Debug)]
enum Permission {
    /// Everybody, even without credentials.
    Public,
    /// The handler checks and audits it, usually because it depends on the stream, group, projection
    /// or account that the request names.
    ByHandler,
    /// Every account.
    Account,
    /// The members of `$ops` and `$admins`.
    Operator,
    /// The members of `$admins`.
    Admin,
}

/// What bounds the memory of the responses of an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// The pool `responses`. This is the default.
    Responses,
    /// The handler's own pools. Reads charge their pages, the response to an append is no larger than
    /// its request, and backups are limited in number.
    Own,
    /// The pools of appends, which a batch holds while its responses are not read.
    Batch,
    /// The buffers of a consumer group.
    Consumer,
}

/// The operations of each service. The services of appends are first, because they are looked up most.
#[rustfmt::skip]
const SERVICES: &[(&str, &[Operation])] = &[
    ("event_store.client.streams.Streams", &[
        by_handler("Append").with(Quota::Own),
        by_handler("BatchAppend").with(Quota::Batch).streaming_writes(),
        by_handler("Read").with(Quota::Own),
        by_handler("Delete").with(Quota::Own),
        by_handler("Tombstone").with(Quota::Own),
    ]),
    ("kurrentdb.protocol.v2.streams.StreamsService", &[
        by_handler("AppendSession").with(Quota::Own),
        by_handler("AppendRecords").with(Quota::Own),
    ]),
    ("annals.v1.Events", &[
        by_handler("Append"),
        by_handler("Read").with(Quota::Own),
        by_handler("Watch").with(Quota::Own),
        account("Scan", "log:scan").with(Quota::Own),
        account("CheckHeld", "log:scan"),
        account("Locate", "log:locate"),
        account("GetConventions", "log:conventions"),
        account("Find", "log:find"),
        account("Search", "streams:list"),
    ]),
    ("event_store.client.persistent_subscriptions.PersistentSubscriptions", &[
        by_handler("Create"),
        by_handler("Update"),
        by_handler("Delete"),
        by_handler("Read").with(Quota::Consumer),
        by_handler("GetInfo"),
        by_handler("ReplayParked"),
        by_handler("TruncateParked"),
        by_handler("List"),
        by_handler("RestartSubsystem"),
    ]),
    ("event_store.client.projections.Projections", &[
        by_handler("Create"),
        by_handler("Update"),
        by_handler("Delete"),
        account("Statistics", "projections:statistics"),
        by_handler("Disable"),
        by_handler("Enable"),
        by_handler("Reset"),
        by_handler("State"),
        by_handler("Result"),
        operator("RestartSubsystem", "projections:restart"),
    ]),
    ("annals.v1.Projections", &[
        by_handler("Describe"),
        by_handler("Partitions"),
        by_handler("Select"),
        by_handler("Tables"),
        by_handler("Wait"),
        by_handler("Failed"),
        by_handler("Query"),
        by_handler("CreateAs"),
        by_handler("UpdateAs"),
        by_handler("Rebuild"),
        by_handler("ConfirmRebuild"),
        by_handler("CancelRebuild"),
        by_handler("Retry"),
        by_handler("Skip"),
        by_handler("Versions"),
    ]),
    ("annals.v1.Connectors", &[
        account("List", "connectors:read"),
        admin("Change", "connectors:change"),
        account("GetParked", "connectors:read"),
        account("DropParked", "connectors:change"),
    ]),
    ("annals.v1.Erasures", &[
        account("Preview", "erasures:read"),
        account("Start", "erasures:change"),
        account("Get", "erasures:read"),
        account("List", "erasures:read"),
        account("Retry", "erasures:change"),
        by_handler("DescribeRedacted"),
        account("Confirm", "erasures:change"),
        admin("PlaceHold", "erasures:change"),
        admin("LiftHold", "erasures:change"),
        admin("ListHolds", "erasures:read"),
    ]),
    ("event_store.client.users.Users", &[
        admin("Create", "users:create"),
        admin("Update", "users:update"),
        admin("Delete", "users:delete"),
        admin("Disable", "users:disable"),
        admin("Enable", "users:enable"),
        by_handler("Details"),
        by_handler("ChangePassword"),
        admin("ResetPassword", "users:resetPassword"),
    ]),
    ("annals.v1.Keys", &[
        by_handler("CreateServiceAccount"),
        by_handler("CreateKey"),
        by_handler("ListKeys"),
        by_handler("RevokeKey"),
        by_handler("SetDelegates"),
    ]),
    ("annals.v1.Identities", &[
        public("WhoAmI"),
        public("GetLoginOptions"),
        admin("ApplyProvider", "providers:apply"),
        by_handler("DeleteProvider"),
        operator("ListProviders", "providers:list"),
        admin("ChangeIdentity", "identities:change"),
    ]),
    ("annals.v1.Permissions", &[
        account("Check", "permissions:check"),
        account("GetPolicies", "policies:read"),
    ]),
    ("annals.v1.Cluster", &[
        public("Status"),
        operator("AddNode", "cluster:addNode"),
        operator("Promote", "cluster:promote"),
        operator("Remove", "cluster:remove"),
        operator("TransferLeader", "cluster:transferLeader"),
        operator("RaiseClusterVersion", "cluster:raiseClusterVersion"),
        operator("Hash", "node:hash"),
        operator("StartScavenge", "operations:startScavenge"),
        operator("StopScavenge", "operations:stopScavenge"),
        account("ScavengeStatus", "operations:scavengeStatus"),
        account("ListStreams", "streams:list"),
    ]),
    ("annals.v1.Maintenance", &[
        public("Info"),
        operator("Drain", "node:drain"),
        operator("Resume", "node:resume"),
        operator("ListWork", "work:list"),
        operator("RetryWork", "work:retry"),
        operator("CancelWork", "work:cancel"),
    ]),
    ("annals.v1.Logs", &[
        operator("Level", "node:logLevel"),
        operator("Lines", "node:logLines"),
    ]),
    ("annals.v1.Backup", &[
        operator("Records", "backup:read").with(Quota::Own),
        operator("Report", "backup:report").with(Quota::Own),
        admin("Import", "backup:import").with(Quota::Own).streaming_writes(),
    ]),
    ("event_store.client.operations.Operations", &[
        operator("StartScavenge", "operations:startScavenge"),
        operator("StopScavenge", "operations:stopScavenge"),
        operator("Shutdown", "operations:shutdown"),
        operator("MergeIndexes", "operations:mergeIndexes"),
        operator("ResignNode", "operations:resignNode"),
        operator("SetNodePriority", "operations:setNodePriority"),
        by_handler("RestartPersistentSubscriptions"),
    ]),
    ("event_store.client.monitoring.Monitoring", &[account("Stats", "node:statistics")]),
    ("event_store.client.gossip.Gossip", &[public("Read")]),
    ("event_store.client.server_features.ServerFeatures", &[public("GetSupportedMethods")]),
];

impl Operation {
    /// Returns the declaration of the RPC with the path `/package.Service/Method`.
    pub fn of(path: &str) -> Option<&'static Operation> {
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        let (_, operations) = SERVICES.iter().find(|(name, _)| *name == service)?;
        operations
            .iter()
            .find(|operation| operation.method == method)
    }

    /// Checks that a caller has the declared permission. A denial is audited.
    ///
    /// # Errors
    /// As [`Log::permit`]. A permission that is left to the handler is always denied here.
    pub fn permit(&self, log: &Log, caller: &Caller) -> Result<(), Failure> {
        match self.permission {
            Permission::Public => Ok(()),
            Permission::ByHandler => Err(log.deny(caller, self.method, "no fixed permission")),
            Permission::Account => log.permit_known(caller, self.name),
            Permission::Operator => log.permit_operator(caller, self.name),
            Permission::Admin => log.permit_admin(caller, self.name),
        }
    }

    const fn new(method: &'static str, permission: Permission, name: &'static str) -> Self {
        Operation {
            method,
            permission,
            name,
            quota: Quota::Responses,
            streams_writes: false,
        }
    }

    const fn with(mut self, quota: Quota) -> Self {
        self.quota = quota;
        self
    }

    const fn streaming_writes(mut self) -> Self {
        self.streams_writes = true;
        self
    }
}

const fn public(method: &'static str) -> Operation {
    Operation::new(method, Permission::Public, "")
}

const fn by_handler(method: &'static str) -> Operation {
    Operation::new(method, Permission::ByHandler, "")
}

const fn account(method: &'static str, name: &'static str) -> Operation {
    Operation::new(method, Permission::Account, name)
}

const fn operator(method: &'static str, name: &'static str) -> Operation {
    Operation::new(method, Permission::Operator, name)
}

const fn admin(method: &'static str, name: &'static str) -> Operation {
    Operation::new(method, Permission::Admin, name)
}
