//! A cluster of `annals serve` processes, whose nodes can be killed, restarted and paused.
//!
//! A node is identified by its port. Its data directory and its log outlive its process. When the
//! cluster is dropped, the nodes are killed, and a failing test prints the end of each log.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::ExitStatus;

use annals_client::Client;
use serde_json::Value;
use tempfile::TempDir;

use super::launcher::address_list;
use super::secure::Certs;
use super::{
    Account, CommandOutput, HttpResponse, Policy, Running, Serve, agreed_leader, eventually,
    free_ports, http, run, signal, url, users_file,
};

/// The number of lines of each node's log that a failing test prints.
const LOG_LINES_SHOWN: usize = 40;

/// The nodes of one cluster, with their files.
///
/// It has the accounts of [`Account`] and a [`Policy`], unless the test manages its own or calls
/// [`TestCluster::without_accounts`].
/// Every other setting that a test does not name has the product's default.
///
/// ```ignore
/// let mut cluster = TestCluster::new(3).options(&["voters_max=3"]).start();
/// let leader = cluster.leader();
/// cluster.kill(leader);
/// cluster.restart(leader);
/// ```
pub(crate) struct TestCluster {
    /// Declared first, so that the nodes are killed before their files are removed.
    processes: BTreeMap<u16, Running>,
    paused: BTreeSet<u16>,
    /// All nodes, in the order in which they were added.
    ports: Vec<u16>,
    /// The arguments of all nodes.
    shared_arguments: Vec<String>,
    /// The arguments of each node, which follow the shared ones.
    node_arguments: BTreeMap<u16, Vec<String>>,
    environment: Vec<(String, String)>,
    certs: Option<Certs>,
    admin_password: Option<String>,
    /// True if the nodes get the users file with the accounts of [`Account`].
    has_test_accounts: bool,
    /// Applied only together with those accounts.
    policy: Policy,
    directory: TempDir,
}

// Settings. A change takes effect when a node is spawned.
impl TestCluster {
    /// Prepares the initial members of a new cluster, on consecutive ports.
    pub(crate) fn new(count: u16) -> TestCluster {
        let mut cluster = TestCluster::without_bootstrap(count);
        let bootstrap = format!("--bootstrap={}", address_list(cluster.ports()));
        for port in cluster.ports() {
            cluster.add_argument(port, &bootstrap);
        }
        cluster
    }

    /// Prepares nodes on consecutive ports that do not know of each other.
    pub(crate) fn without_bootstrap(count: u16) -> TestCluster {
        let mut cluster = TestCluster {
            processes: BTreeMap::new(),
            paused: BTreeSet::new(),
            ports: Vec::new(),
            shared_arguments: Vec::new(),
            node_arguments: BTreeMap::new(),
            environment: Vec::new(),
            certs: None,
            admin_password: None,
            has_test_accounts: true,
            policy: Policy::OwnStreams,
            directory: tempfile::tempdir().expect("a directory"),
        };
        let first = free_ports(count);
        for port in first..first + count {
            cluster.add_node(port, &[]);
        }
        cluster
    }

    /// Adds arguments to all nodes.
    pub(crate) fn args(mut self, arguments: &[&str]) -> TestCluster {
        for argument in arguments {
            self.shared_arguments.push((*argument).to_owned());
        }
        self
    }

    /// Sets options of the form `name=value` on all nodes. The last value of an option applies.
    pub(crate) fn options(mut self, options: &[&str]) -> TestCluster {
        for option in options {
            self = self.args(&["--set", option]);
        }
        self
    }

    pub(crate) fn envs(mut self, variables: &[(&str, &str)]) -> TestCluster {
        for &(name, value) in variables {
            self.environment.push((name.to_owned(), value.to_owned()));
        }
        self
    }

    pub(crate) fn policy(mut self, policy: Policy) -> TestCluster {
        self.policy = policy;
        self
    }

    /// Runs without accounts, unlike production. See [`Serve::without_accounts`].
    pub(crate) fn without_accounts(self, _reason: &'static str) -> TestCluster {
        self.own_accounts().args(&["--insecure"])
    }

    /// Declares no account, for a test that is about accounts or about authentication.
    pub(crate) fn own_accounts(mut self) -> TestCluster {
        self.has_test_accounts = false;
        self
    }

    pub(crate) fn log_level(self, level: &str) -> TestCluster {
        self.args(&["--log", level])
    }

    /// Enables TLS, and also issues a client certificate for this user.
    pub(crate) fn tls(mut self, user: &str) -> TestCluster {
        self.certs = Some(Certs::new("127.0.0.1", user));
        self
    }

    /// Sets the content of `admin_password_file`, which may end with a newline. Implies
    /// [`TestCluster::own_accounts`].
    pub(crate) fn admin_password(mut self, password: &str) -> TestCluster {
        let file = self.path("password");
        fs::write(&file, password).expect("the file is written");
        self.admin_password = Some(password.trim_end().to_owned());
        self.own_accounts()
            .options(&[&format!("admin_password_file={}", file.display())])
    }

    /// Prepares another node, on a port from [`free_ports`]. It is not an initial member.
    pub(crate) fn add_node(&mut self, port: u16, arguments: &[&str]) {
        let previous = self.node_arguments.insert(port, Vec::new());
        assert!(previous.is_none(), "node {port} exists");
        self.ports.push(port);
        for argument in arguments {
            self.add_argument(port, argument);
        }
    }

    /// Adds an argument to one node, such as `--set=voters_max=1`.
    pub(crate) fn add_argument(&mut self, port: u16, argument: &str) {
        let arguments = self.node_arguments.get_mut(&port);
        arguments
            .expect("a node of this cluster")
            .push(argument.to_owned());
    }
}

// Processes.
impl TestCluster {
    /// Spawns all nodes, and waits until they are ready.
    pub(crate) fn start(mut self) -> TestCluster {
        self.restart_all(&self.ports());
        self
    }

    /// Spawns a node that is not running, and waits until it is ready.
    pub(crate) fn restart(&mut self, port: u16) {
        self.restart_all(&[port]);
    }

    /// Like [`TestCluster::restart`], for nodes that need each other to become ready.
    pub(crate) fn restart_all(&mut self, ports: &[u16]) {
        for port in ports {
            self.spawn(*port);
        }
        for port in ports {
            self.wait_ready(*port);
        }
    }

    /// Spawns a node that is not running, and returns without waiting for it.
    pub(crate) fn spawn(&mut self, port: u16) {
        assert!(
            !self.processes.contains_key(&port),
            "node {port} is running"
        );
        let mut serve = Serve::new(port, self.data(port))
            .own_accounts()
            .args(&self.shared_arguments)
            .args(&self.node_arguments[&port])
            .append_log_to(self.log_file(port))
            .kill_on_drop();
        for (name, value) in &self.environment {
            serve = serve.envs(&[(name, value)]);
        }
        if self.has_test_accounts {
            let file = users_file(self.directory.path());
            serve = serve.set(&format!("users_file={}", file.display()));
        }
        if let Some(certs) = &self.certs {
            serve = serve.tls(&certs.ca(), &certs.of("node-127.0.0.1"));
        }
        self.processes.insert(port, serve.spawn());
    }

    /// Sends SIGKILL, and waits until the node has exited.
    #[track_caller]
    pub(crate) fn kill(&mut self, port: u16) {
        self.take_process(port).kill();
    }

    /// Sends SIGTERM, and waits until the node has exited. Returns its exit code.
    #[track_caller]
    pub(crate) fn terminate(&mut self, port: u16) -> Option<i32> {
        self.take_process(port).terminate()
    }

    /// Waits until a node exits without a signal from the test.
    #[track_caller]
    pub(crate) fn wait_for_exit(&mut self, port: u16) -> ExitStatus {
        let mut process = self.take_process(port);
        eventually(&format!("node {port} exits"), || {
            process.child.try_wait().expect("our child")
        })
    }

    /// Spawns the nodes again that have exited, as a supervisor does. Returns how they exited.
    pub(crate) fn respawn_exited(&mut self) -> Vec<ExitStatus> {
        let mut statuses = Vec::new();
        for port in self.running() {
            let process = self.processes.get_mut(&port).expect("the node is running");
            if let Some(status) = process.child.try_wait().expect("our child") {
                statuses.push(status);
                self.take_process(port);
                self.spawn(port);
            }
        }
        statuses
    }

    /// Pauses a node with SIGSTOP. Its connections stay open, as in a partition. Requests wait in its
    /// sockets, so it later handles them before it has received what the others have committed.
    pub(crate) fn pause(&mut self, port: u16) {
        signal(self.pid(port), "STOP");
        self.paused.insert(port);
    }

    pub(crate) fn resume(&mut self, port: u16) {
        assert!(self.paused.remove(&port), "node {port} is not paused");
        signal(self.pid(port), "CONT");
    }

    pub(crate) fn pid(&self, port: u16) -> u32 {
        self.processes[&port].child.id()
    }

    #[track_caller]
    fn take_process(&mut self, port: u16) -> Running {
        self.paused.remove(&port);
        self.processes.remove(&port).expect("the node is running")
    }
}

// Nodes and their roles.
impl TestCluster {
    /// Returns all nodes, in the order in which they were added.
    pub(crate) fn ports(&self) -> Vec<u16> {
        self.ports.clone()
    }

    pub(crate) fn first(&self) -> u16 {
        self.ports[0]
    }

    /// Returns the nodes that are neither stopped nor paused.
    pub(crate) fn running(&self) -> Vec<u16> {
        let mut ports = self.ports();
        ports.retain(|port| self.processes.contains_key(port) && !self.paused.contains(port));
        ports
    }

    pub(crate) fn is_ready(&self, port: u16) -> bool {
        self.http(port, "/readyz")
            .is_some_and(|response| response.status == 200)
    }

    /// Waits until a node is ready, and has the policy of the test accounts.
    #[track_caller]
    pub(crate) fn wait_ready(&self, port: u16) {
        eventually(&format!("node {port} is ready"), || {
            self.is_ready(port).then_some(())
        });
        if self.has_test_accounts {
            match &self.certs {
                Some(certs) => self.policy.ensure_through(|| certs.connect(port)),
                None => self.policy.ensure(port),
            }
        }
    }

    /// Waits until a running node reports that it leads, and returns it.
    #[track_caller]
    pub(crate) fn leader(&self) -> u16 {
        self.wait_for_state("leader")
    }

    /// Waits until there is a leader and a running node reports that it follows, and returns that node.
    #[track_caller]
    pub(crate) fn follower(&self) -> u16 {
        self.leader();
        self.wait_for_state("follower")
    }

    /// Waits until these nodes agree that one of them leads, and returns it.
    #[track_caller]
    pub(crate) fn leader_among(&self, ports: &[u16]) -> u16 {
        agreed_leader(ports, |port| self.status(port))
    }

    #[track_caller]
    fn wait_for_state(&self, state: &str) -> u16 {
        let has_state = |port: &u16| {
            let info = self.http(*port, "/info").filter(|info| info.status == 200);
            info.is_some_and(|info| info.json()["state"] == state)
        };
        eventually(&format!("a {state}"), || {
            self.running().into_iter().find(has_state)
        })
    }
}

// Requests.
impl TestCluster {
    /// Returns the connection string of a node, without credentials.
    pub(crate) fn url(&self, port: u16) -> String {
        match &self.certs {
            Some(certs) => certs.url(port),
            None => url(port),
        }
    }

    pub(crate) fn url_as(&self, port: u16, (login, password): (&str, &str)) -> String {
        self.url(port)
            .replacen("://", &format!("://{login}:{password}@"), 1)
    }

    /// Returns a connection string with an administrator's credentials, if the cluster knows any.
    pub(crate) fn admin_url(&self, port: u16) -> String {
        match &self.admin_password {
            Some(password) => self.url_as(port, ("admin", password)),
            None if self.has_test_accounts => Account::Administrator.sign_in(&self.url(port)),
            None => self.url(port),
        }
    }

    /// Returns a new client for [`TestCluster::admin_url`].
    pub(crate) fn client(&self, port: u16) -> Client {
        Client::from_connection_string(&self.admin_url(port)).expect("a connection string")
    }

    /// Runs a command as the account of [`Account::for_command`], or else against [`TestCluster::admin_url`].
    pub(crate) fn run(&self, port: u16, arguments: &[&str]) -> CommandOutput {
        let server = if self.has_test_accounts {
            Account::for_command(arguments).sign_in(&self.url(port))
        } else {
            self.admin_url(port)
        };
        run(&[arguments, &["--server", &server]].concat())
    }

    /// Returns the output of `annals cluster show`, or `None` if that fails.
    pub(crate) fn status(&self, port: u16) -> Option<Value> {
        let output = self.run(port, &["cluster", "show", "-o", "json"]);
        (output.code == 0).then(|| output.json())
    }

    /// Sends a GET request without credentials. Returns `None` if there is no response.
    pub(crate) fn http(&self, port: u16, path: &str) -> Option<HttpResponse> {
        match &self.certs {
            Some(certs) => certs.http(port, path),
            None => http(port, "GET", path, &[]),
        }
    }
}

// Files.
impl TestCluster {
    pub(crate) fn certs(&self) -> &Certs {
        self.certs.as_ref().expect("the cluster uses TLS")
    }

    /// Returns a path in the directory that has all data and logs, and that is removed with the cluster.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn data(&self, port: u16) -> PathBuf {
        self.path(&format!("node-{port}"))
    }

    /// Returns the log of a node that has been spawned. It covers all restarts.
    pub(crate) fn log(&self, port: u16) -> String {
        let log = fs::read(self.log_file(port)).expect("the node has a log");
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Returns the logs of all nodes.
    pub(crate) fn logs(&self) -> String {
        self.ports.iter().map(|port| self.log(*port)).collect()
    }

    /// Empties the log of a node, so that a test sees only what its next process writes.
    pub(crate) fn clear_log(&self, port: u16) {
        fs::write(self.log_file(port), "").expect("the file is written");
    }

    fn log_file(&self, port: u16) -> PathBuf {
        self.path(&format!("node-{port}.log"))
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // Kill the nodes first, so that their logs are complete.
        self.processes.clear();
        if !std::thread::panicking() {
            return;
        }
        for port in &self.ports {
            let log = fs::read_to_string(self.log_file(*port)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            eprintln!("--- the end of the log of node {port}\n{}", last.join("\n"));
        }
    }
}
