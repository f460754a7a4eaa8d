//! Reads `matrix.txt`, whose first lines describe its format.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MethodDescriptor};

/// The way in which a row is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Rpc,
    /// `GET` with a password.
    Get,
    /// `POST` of JSON with a password.
    Post,
    /// `PUT` of JSON with a password.
    Put,
    /// `DELETE` with a password.
    Delete,
    /// `GET` with a session of the console.
    Page,
    /// The same, for the stream of updates of a page.
    Follow,
    /// `POST` of a form with a session. If the response is a preview, it is confirmed.
    Form,
}

impl Protocol {
    pub(crate) fn http_method(self) -> Option<&'static str> {
        match self {
            Protocol::Rpc => None,
            Protocol::Get | Protocol::Page | Protocol::Follow => Some("GET"),
            Protocol::Post | Protocol::Form => Some("POST"),
            Protocol::Put => Some("PUT"),
            Protocol::Delete => Some("DELETE"),
        }
    }
}

/// One request, and the callers that may make it.
pub(crate) struct Row {
    pub(crate) line: usize,
    /// The allowed callers without `$settings`, under open defaults and under closed ones.
    pub(crate) expected: [String; 3],
    pub(crate) protocol: Protocol,
    /// The end of an RPC's name, or a path.
    pub(crate) target: String,
    pub(crate) body: String,
    /// A successful response without this text counts as denied.
    pub(crate) shows: Option<String>,
    /// Statuses that an allowed caller may get, because the node cannot do what is asked.
    pub(crate) errors: Vec<String>,
    /// The step that makes the node usable again after an allowed call.
    pub(crate) recovery: Option<Recovery>,
}

#[derive(Clone, Copy)]
pub(crate) enum Recovery {
    Resume,
    Restart,
    SignIn,
}

impl Row {
    pub(crate) fn method(&self) -> MethodDescriptor {
        method(&self.target)
    }
}

pub(crate) fn descriptors() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        DescriptorPool::decode(annals_proto::FILE_DESCRIPTOR_SET).expect("our own descriptors")
    });
    &POOL
}

/// Returns the only RPC whose full name ends with this.
pub(crate) fn method(name: &str) -> MethodDescriptor {
    let suffix = format!(".{}", name.replace('/', "."));
    let mut found = Vec::new();
    for service in descriptors().services() {
        found.extend(
            service
                .methods()
                .filter(|method| method.full_name().ends_with(&suffix)),
        );
    }
    assert_eq!(found.len(), 1, "{name} must name one RPC");
    found.remove(0)
}

pub(crate) fn rows() -> Vec<Row> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/permission_matrix/matrix.txt");
    let text = std::fs::read_to_string(path).expect("the table is there");
    let is_row = |line: &str| !line.is_empty() && !line.starts_with('#');
    (1..)
        .zip(text.lines())
        .filter(|(_, line)| is_row(line))
        .map(|(number, line)| parse(number, line))
        .collect()
}

fn parse(line: usize, text: &str) -> Row {
    let (request, notes) = text.split_once(" => ").unwrap_or((text, ""));
    let mut words = request.split_whitespace();
    let mut word = || {
        words
            .next()
            .unwrap_or_else(|| panic!("line {line} is incomplete"))
            .to_owned()
    };
    let expected = [word(), word(), word()];
    let protocol = match word().as_str() {
        "rpc" => Protocol::Rpc,
        "get" => Protocol::Get,
        "post" => Protocol::Post,
        "put" => Protocol::Put,
        "delete" => Protocol::Delete,
        "page" => Protocol::Page,
        "follow" => Protocol::Follow,
        "form" => Protocol::Form,
        other => panic!("line {line}: unknown protocol {other}"),
    };
    let target = word();
    let body = words.collect::<Vec<_>>().join(" ");

    let mut row = Row {
        line,
        expected,
        protocol,
        target,
        body,
        shows: None,
        errors: Vec::new(),
        recovery: None,
    };
    let mut relayed = Vec::new();
    for note in notes.split_whitespace() {
        match note.split_once(':') {
            Some(("shows", text)) => row.shows = Some(text.to_owned()),
            Some(("fails", status)) => row.errors.push(status.to_owned()),
            Some(("relays", status)) => relayed.push(status.to_owned()),
            Some(("then", "resume")) => row.recovery = Some(Recovery::Resume),
            Some(("then", "restart")) => row.recovery = Some(Recovery::Restart),
            Some(("then", "sign-in")) => row.recovery = Some(Recovery::SignIn),
            _ => panic!("line {line}: unknown note {note}"),
        }
    }
    // If an account is denied the same request, the permission check comes before the failure.
    let denies_an_account = row.expected.iter().any(|callers| !callers.contains('u'));
    assert!(
        row.errors.is_empty() || denies_an_account,
        "line {line} may fail before any permission is checked"
    );
    // The permissions of a relayed request are checked in the calls that it causes, which have their own rows.
    row.errors.extend(relayed);
    row
}
