//! Projections that run as another account, and the other operations in which an external caller has
//! no account of its own.

use super::*;
use crate::support::oidc::TestIssuer;

const MAPPINGS: &str = "[groups]\n\
    analysts = ['analysts', '$deployers']\n\
    interns = ['interns', '$deployers']\n\
    root = ['$admins']\n";

/// A node with the provider `corp`, and a stream `secret-1` that only the account `reports` may read.
struct Company {
    nodes: Fixture,
    issuer: TestIssuer,
}

impl Company {
    fn start() -> Company {
        let company = Company {
            nodes: Fixture::start(1, true),
            issuer: TestIssuer::start(),
        };
        company.apply_provider("");
        let nodes = &company.nodes;
        nodes.admin(&["user", "create", "reports", "--service"]);
        nodes.admin(&["user", "delegates", "reports", "analysts"]);
        nodes.append(ADMIN, "order-1").exits(0);
        nodes.append(ADMIN, "secret-1").exits(0);
        let acl = r#"{"$acl":{"$r":"reports"}}"#;
        nodes.admin(&["stream", "meta", "set", "secret-1", acl, "--yes"]);
        company
    }

    /// `first_keys` precede all other keys of the definition.
    fn apply_provider(&self, first_keys: &str) {
        let definition = format!("{first_keys}\n{}", self.issuer.definition("corp", MAPPINGS));
        let file = self.write("corp.toml", &definition);
        self.nodes.admin(&["auth", "provider", "apply", &file]);
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.nodes.cluster.path(name);
        fs::write(&path, text).expect("written");
        path.display().to_string()
    }

    /// Returns a file with a script that counts the events of a stream.
    fn counter(&self, stream: &str) -> String {
        let script = format!(
            "fromStream('{stream}').when({{$init: () => ({{n: 0}}), T: (s) => ({{n: s.n + 1}})}})"
        );
        self.write(&format!("{stream}.js"), &script)
    }

    /// Runs a command with the token of a member of a group.
    fn run(&self, subject: &str, group: &str, arguments: &[&str]) -> CommandOutput {
        let token = self
            .issuer
            .token(subject, &[group], Duration::from_secs(600));
        self.nodes.run(Some(("%24token", &token)), arguments)
    }

    fn owner_of(&self, projection: &str) -> serde_json::Value {
        let versions = self
            .nodes
            .admin(&["projection", "versions", projection, "-o", "json"]);
        let current = versions
            .lines()
            .into_iter()
            .find(|version| version["current"] == true);
        current.expect("a current version")["user"].clone()
    }
}

#[track_caller]
fn assert_rejected(ran: &CommandOutput, message: &str) {
    assert!(ran.code != 0 && ran.err.contains(message), "{ran:#?}");
}

#[test]
fn an_external_author_needs_an_account_that_names_its_group() {
    let company = Company::start();
    let script = company.counter("secret-1");
    let create = ["projection", "create", "totals", "--file", &script];
    let create_as = |account| [&create[..], &["--run-as", account]].concat();

    assert_rejected(&company.run("ann", "analysts", &create), "--run-as");
    for account in ["admin", "nobody"] {
        assert_rejected(
            &company.run("ann", "analysts", &create_as(account)),
            "denied",
        );
    }
    assert_rejected(
        &company.run("ivo", "interns", &create_as("reports")),
        "denied",
    );

    // A subject with the name of the account is not that account.
    assert_rejected(
        &company.run("reports", "interns", &create_as("reports")),
        "denied",
    );

    // The provider's default needs the same delegation.
    company.apply_provider("run_as = 'reports'");
    assert_rejected(
        &company.run("ivo", "interns", &create),
        "annals user delegates",
    );
    company.run("ann", "analysts", &create).exits(0);
    assert_eq!(company.owner_of("totals"), "reports");
}

#[test]
fn delegates_share_a_projection_which_outlives_their_access() {
    let company = Company::start();
    let nodes = &company.nodes;
    let script = company.counter("secret-1");
    let create = [
        "projection",
        "create",
        "totals",
        "--file",
        &script,
        "--run-as",
        "reports",
    ];
    let edit = ["projection", "update", "totals", "--file", &script];
    let state = ["projection", "state", "totals", "-o", "json"];
    company.run("ann", "analysts", &create).exits(0);

    // Another delegate can read and edit it. Other deployers cannot.
    company.run("bob", "analysts", &state).exits(0);
    company.run("bob", "analysts", &edit).exits(0);
    assert_rejected(&company.run("ivo", "interns", &state), "denied");
    assert_rejected(&company.run("ivo", "interns", &edit), "denied");

    // Nor can they take it over with an account of their own, or reach its streams through a name.
    nodes.admin(&["user", "create", "sandbox", "--service"]);
    nodes.admin(&["user", "delegates", "sandbox", "interns", "analysts"]);
    let orders = company.counter("order-1");
    let give_away = [
        "projection",
        "update",
        "totals",
        "--file",
        &orders,
        "--run-as",
        "sandbox",
    ];
    assert_rejected(&company.run("ivo", "interns", &give_away), "denied");
    let overlapping = [
        "projection",
        "create",
        "totals-daily",
        "--file",
        &orders,
        "--run-as",
        "sandbox",
    ];
    assert_rejected(
        &company.run("ann", "analysts", &overlapping),
        "Choose another name",
    );

    // It continues without its author, and former delegates lose their access.
    nodes.admin(&["user", "revoke", "corp:ann"]);
    nodes.admin(&["user", "delegates", "reports", "--none"]);
    nodes.append(ADMIN, "secret-1").exits(0);
    eventually("the new event is counted", || {
        (nodes.admin(&state).json()["n"] == 2).then_some(())
    });
    assert_rejected(&company.run("bob", "analysts", &state), "denied");
    assert_rejected(&company.run("bob", "analysts", &edit), "denied");

    // A delegate of both accounts can change the owner.
    nodes.admin(&["user", "delegates", "reports", "analysts"]);
    company.run("bob", "analysts", &give_away).exits(0);
    assert_eq!(company.owner_of("totals"), "sandbox");
}

#[test]
fn the_author_and_the_owner_of_a_script_are_shown() {
    let company = Company::start();
    let script = company.counter("order-1");
    let create = [
        "projection",
        "create",
        "totals",
        "--file",
        &script,
        "--run-as",
        "reports",
    ];
    company.run("ann", "analysts", &create).exits(0);
    let as_bob = |arguments: &[&str]| company.run("bob", "analysts", arguments).exits(0);
    as_bob(&["projection", "update", "totals", "--file", &script]);

    let versions = as_bob(&["projection", "versions", "totals"]).out;
    assert!(
        versions.contains("by corp:ann, runs as reports\n"),
        "{versions}"
    );
    assert!(
        versions.contains("by corp:bob, runs as reports (current)"),
        "{versions}"
    );
    let shown = as_bob(&["projection", "show", "totals", "-o", "json"]).json();
    assert_eq!(shown["author"], "corp:bob");
    assert_eq!(shown["owner"], "reports");
}

#[test]
fn a_category_that_the_owner_cannot_read_causes_a_warning() {
    const WARNING: &str = "no events of the category order";
    let company = Company::start();
    let nodes = &company.nodes;
    let closed = r#"{
        "streamPolicies": {"closed": {"$r": [], "$w": [], "$d": [], "$mr": [], "$mw": []}},
        "streamRules": [{"startsWith": "order-", "policy": "closed", "allowStreamAcl": true}]
    }"#;
    nodes.admin(&[
        "auth",
        "policy",
        "apply",
        &company.write("policies.json", closed),
    ]);
    let create = |name: &str, source: &str| {
        let script = company.write("script.js", &format!("{source}.when({{T: (s) => s}})"));
        let arguments = [
            "projection",
            "create",
            name,
            "--file",
            &script,
            "--run-as",
            "reports",
        ];
        company.run("ann", "analysts", &arguments)
    };

    assert_rejected(&create("named", "fromStream('order-1')"), "denied");
    assert_rejected(&create("log", "fromAll()"), "denied");
    for (name, source) in [
        ("category", "fromCategory('order')"),
        ("index", "fromStream('$ce-order')"),
    ] {
        let created = create(name, source).exits(0);
        assert!(created.err.contains(WARNING), "{created:#?}");
    }
    let open = create("open", "fromCategory('invoice')").exits(0);
    assert!(!open.err.contains("no events"), "{open:#?}");

    // One readable stream ends the warning.
    let show = ["projection", "show", "category"];
    assert!(nodes.admin(&show).out.contains(WARNING));
    let acl = r#"{"$acl":{"$r":"reports"}}"#;
    nodes.admin(&["stream", "meta", "set", "order-1", acl, "--yes"]);
    assert!(!nodes.admin(&show).out.contains(WARNING));
}

#[test]
fn a_query_of_an_external_caller_has_only_its_own_permissions() {
    let company = Company::start();
    company.apply_provider("run_as = 'reports'");
    let query = |stream| {
        let script = company.counter(stream);
        company.run(
            "ann",
            "analysts",
            &["projection", "query", "--file", &script, "-o", "json"],
        )
    };
    let counted = query("order-1").exits(0);
    assert!(counted.out.contains(r#""n":1"#), "{counted:#?}");
    assert_rejected(&query("secret-1"), "denied");
}

#[test]
fn an_external_administrator_cannot_remove_the_last_local_one() {
    let company = Company::start();
    let nodes = &company.nodes;
    nodes.admin(&["user", "create", "robot", "--service", "--group", "$admins"]);
    let disable = ["user", "disable", "admin"];
    assert_rejected(
        &company.run("eve", "root", &disable),
        "last local administrator",
    );

    nodes.create("ann", "a-long-password", &["--group", "$admins"]);
    company.run("eve", "root", &disable).exits(0);
}
