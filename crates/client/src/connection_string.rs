//! Parses connection strings in the format of the official clients:
//! `scheme://user:password@host:port,host:port/?option=value&…`.
//!
//! Nothing is guessed: an invalid part causes an error that names it. Options that only other
//! clients support are accepted and listed in [`Settings::ignored`], so that programs can share a
//! string.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use crate::TokenSource;

/// The default port.
pub const DEFAULT_PORT: u16 = 2113;

/// The supported schemes, each also with `+discover`.
const SCHEMES: &[&str] = &["kurrentdb", "kurrent", "kdb", "esdb", "annals"];

/// The settings of a connection.
#[derive(Clone, PartialEq, Eq)]
pub struct Settings {
    /// The hosts to connect to. Not empty.
    pub hosts: Vec<Host>,
    /// True if the client gets the cluster's members from the hosts, and chooses among those. It is
    /// set by `+discover` or by multiple hosts.
    pub discover: bool,
    /// User and password, percent-decoded.
    pub credentials: Option<Credentials>,
    /// `passwordFile`: a file with the password of the user in `credentials`, whose own password is
    /// then not used. It is read for each new connection, and when the server rejects the password.
    pub password_file: Option<PathBuf>,
    /// The source of bearer tokens, which are then used instead of `credentials`. The option
    /// `tokenFile` sets it to [`TokenSource::file`].
    pub token: Option<TokenSource>,
    /// `tls` [true].
    pub tls: bool,
    /// `tlsVerifyCert` [true].
    pub tls_verify_cert: bool,
    /// `tlsCaFile`: a PEM file with the CA to trust. The default is the system's trust store.
    pub tls_ca_file: Option<PathBuf>,
    /// `userCertFile` and `userKeyFile`: PEM files with the client certificate and its key.
    pub user_certificate: Option<(PathBuf, PathBuf)>,
    /// `nodePreference` [leader].
    pub node_preference: NodePreference,
    /// `maxDiscoverAttempts` [10]: rounds over all hosts.
    pub max_discover_attempts: u32,
    /// `discoveryInterval`, milliseconds [100]: the pause between rounds.
    pub discovery_interval: Duration,
    /// How long to keep looking for a usable node while others respond, as during an election, if
    /// that is longer than all discovery rounds take. During this time, the client retries requests
    /// that find no leader and appends that lose theirs. It has no connection string option.
    pub leader_wait: Duration,
    /// `gossipTimeout`, milliseconds [5000]: the timeout for one host.
    pub gossip_timeout: Duration,
    /// `keepAliveInterval`, milliseconds [10000]; none for -1.
    pub keep_alive_interval: Option<Duration>,
    /// `keepAliveTimeout`, milliseconds [10000].
    pub keep_alive_timeout: Duration,
    /// `defaultDeadline`, milliseconds [10000]: the deadline of non-streaming requests.
    pub default_deadline: Duration,
    /// The name that the server's certificate must match, if it differs from the host. It has no
    /// connection string option.
    pub tls_server_name: Option<String>,
    /// The token that a node on this machine writes to its data directory. It has no connection
    /// string option.
    pub local_token: Option<String>,
    /// `connectionName`: the name under which the server lists this client.
    pub connection_name: Option<String>,
    /// Options that this client does not know, in their order.
    pub ignored: Vec<String>,
}

/// The address of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host {
    /// A name or an address; IPv6 without brackets.
    pub name: String,
    /// The port.
    pub port: u16,
}

/// User and password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user's name.
    pub user: String,
    /// The password. Not shown by `Debug`.
    pub password: String,
}

/// The kind of node to choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodePreference {
    /// The leader. Requests then require the node to be the leader.
    Leader,
    /// A follower, if there is one.
    Follower,
    /// Any.
    Random,
    /// A non-voting read replica if there is one, or else a follower.
    ReadOnlyReplica,
}

/// The reason why a connection string is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConnectionString {
    /// No `://`.
    #[error(
        "\"{0}\" is not a valid connection string: it must start with a scheme, as in kurrentdb://127.0.0.1:2113?tls=false"
    )]
    NoScheme(String),
    /// An unknown scheme.
    #[error(
        "unknown scheme \"{0}\"; use kurrentdb, kdb, esdb or annals, with +discover to find the cluster's nodes"
    )]
    Scheme(String),
    /// A missing or invalid host.
    #[error("\"{0}\" is not a host or host:port")]
    Host(String),
    /// A `%` that is not followed by two hexadecimal digits, bytes that are not UTF-8, or a `?` in a password.
    #[error(
        "the user information cannot be percent-decoded; write % as %25, ? as %3F and @ as %40"
    )]
    UserInformation,
    /// An option without `=`.
    #[error("the option \"{0}\" has no value; write {0}=…")]
    NoValue(String),
    /// An invalid value for an option.
    #[error("the option {option} is \"{value}\", but must be {expected}")]
    Value {
        /// The option.
        option: &'static str,
        /// The given value.
        value: String,
        /// The allowed values.
        expected: &'static str,
    },
    /// Only one of `userCertFile` and `userKeyFile` is set.
    #[error("userCertFile and userKeyFile must be set together")]
    HalfCertificate,
    /// `passwordFile` is set without a user, or together with a password.
    #[error(
        "passwordFile needs a user without a password, as in kurrentdb://USER@HOST?passwordFile=PATH"
    )]
    PasswordFile,
    /// `tokenFile` is set together with a user.
    #[error("tokenFile cannot be combined with a user, because the token names the caller")]
    TokenFile,
}

use InvalidConnectionString as Invalid;

impl FromStr for Settings {
    type Err = InvalidConnectionString;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let text = text.trim();
        let (scheme, rest) = text
            .split_once("://")
            .ok_or_else(|| Invalid::NoScheme(without_credentials(text)))?;
        let lower = scheme.to_ascii_lowercase();
        let (base, discover) = match lower.strip_suffix("+discover") {
            Some(base) => (base, true),
            None => (lower.as_str(), false),
        };
        if !SCHEMES.contains(&base) {
            return Err(Invalid::Scheme(without_credentials(scheme)));
        }
        let (authority, query) = match rest.split_once('?') {
            Some((authority, query)) => (authority, query),
            None => (rest, ""),
        };
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        // Split at the last `@`, because the password may contain one that is not encoded.
        let (user_information, hosts) = match authority.rsplit_once('@') {
            Some((user, hosts)) => (Some(user), hosts),
            None => (None, authority),
        };
        let parsed = Settings::from_parts(user_information, hosts, query, discover);

        // If a password contains an unencoded `?`, parts of it are parsed as hosts and options.
        // Errors and warnings must not reveal those.
        let ignores_at_sign = |settings: &Settings| {
            let is_ignored =
                |option: &str| settings.ignored.iter().any(|name| option.starts_with(name));
            query
                .split('&')
                .any(|option| option.contains('@') && is_ignored(option))
        };
        match &parsed {
            Err(_) if query.contains('@') => Err(Invalid::UserInformation),
            Ok(settings) if ignores_at_sign(settings) => Err(Invalid::UserInformation),
            Ok(_) | Err(_) => parsed,
        }
    }
}

/// Returns a connection string, valid or not, without its user and password.
pub fn without_credentials(text: &str) -> String {
    let is_scheme = |scheme: &str| {
        scheme
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'+')
    };
    let start = text
        .find("://")
        .filter(|end| is_scheme(&text[..*end]))
        .map_or(0, |end| end + "://".len());
    let (scheme, rest) = text.split_at(start);
    if let Some((_, hosts)) = rest.rsplit_once('@') {
        return format!("{scheme}{hosts}");
    }

    // `user:password` without a host looks like `host:port` with an invalid port.
    match rest.split_once(':') {
        Some((name, after)) if !name.starts_with('[') => {
            let port = after.split([',', '/', '?']).next().unwrap_or_default();
            if port.parse::<u32>().is_ok() {
                text.to_owned()
            } else {
                format!("{scheme}{name}:…")
            }
        }
        Some(_) | None => text.to_owned(),
    }
}

impl Settings {
    fn from_parts(
        user_information: Option<&str>,
        hosts: &str,
        query: &str,
        discover: bool,
    ) -> Result<Self, Invalid> {
        let hosts = hosts.split(',').map(host).collect::<Result<Vec<_>, _>>()?;
        let mut settings = Settings::defaults(hosts, discover);
        settings.credentials = user_information.map(credentials).transpose()?;
        settings.options(query)?;
        let has_only_user = settings
            .credentials
            .as_ref()
            .is_some_and(|given| !given.user.is_empty() && given.password.is_empty());
        if settings.password_file.is_some() && !has_only_user {
            return Err(Invalid::PasswordFile);
        }
        if settings.token.is_some() && settings.credentials.is_some() {
            return Err(Invalid::TokenFile);
        }
        Ok(settings)
    }

    fn defaults(hosts: Vec<Host>, discover: bool) -> Self {
        Settings {
            discover: discover || hosts.len() > 1,
            hosts,
            credentials: None,
            password_file: None,
            token: None,
            tls: true,
            tls_verify_cert: true,
            tls_ca_file: None,
            user_certificate: None,
            node_preference: NodePreference::Leader,
            max_discover_attempts: 10,
            discovery_interval: Duration::from_millis(100),
            leader_wait: Duration::ZERO,
            gossip_timeout: Duration::from_millis(5_000),
            keep_alive_interval: Some(Duration::from_millis(10_000)),
            keep_alive_timeout: Duration::from_millis(10_000),
            default_deadline: Duration::from_millis(10_000),
            tls_server_name: None,
            local_token: None,
            connection_name: None,
            ignored: Vec::new(),
        }
    }

    fn options(&mut self, query: &str) -> Result<(), Invalid> {
        let mut certificate = None;
        let mut key = None;
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (name, value) = option
                .split_once('=')
                .ok_or_else(|| Invalid::NoValue(option.to_owned()))?;
            let value = decode(value).ok_or(Invalid::UserInformation)?;
            match name.to_ascii_lowercase().as_str() {
                "tls" => self.tls = boolean("tls", &value)?,
                "tlsverifycert" => self.tls_verify_cert = boolean("tlsVerifyCert", &value)?,
                "tlscafile" => self.tls_ca_file = Some(PathBuf::from(value)),
                "passwordfile" => self.password_file = Some(PathBuf::from(value)),
                "tokenfile" => self.token = Some(TokenSource::file(value)),
                "usercertfile" => certificate = Some(PathBuf::from(value)),
                "userkeyfile" => key = Some(PathBuf::from(value)),
                "nodepreference" => self.node_preference = preference(&value)?,
                "maxdiscoverattempts" => {
                    let attempts = number("maxDiscoverAttempts", &value)?;
                    self.max_discover_attempts = u32::try_from(attempts.max(1)).unwrap_or(u32::MAX);
                }
                "discoveryinterval" => {
                    self.discovery_interval = milliseconds("discoveryInterval", &value)?
                }
                "gossiptimeout" => self.gossip_timeout = milliseconds("gossipTimeout", &value)?,
                "keepaliveinterval" if value == "-1" => self.keep_alive_interval = None,
                "keepaliveinterval" => {
                    self.keep_alive_interval = Some(milliseconds("keepAliveInterval", &value)?)
                }
                "keepalivetimeout" if value == "-1" => self.keep_alive_interval = None,
                "keepalivetimeout" => {
                    self.keep_alive_timeout = milliseconds("keepAliveTimeout", &value)?
                }
                "defaultdeadline" => {
                    self.default_deadline = milliseconds("defaultDeadline", &value)?
                }
                "connectionname" => self.connection_name = Some(value),
                _ => self.ignored.push(name.to_owned()),
            }
        }
        self.user_certificate = match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => return Err(Invalid::HalfCertificate),
        };
        Ok(())
    }
}

fn host(text: &str) -> Result<Host, Invalid> {
    let invalid = || Invalid::Host(without_credentials(text));
    let (name, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (name, port) = rest.split_once(']').ok_or_else(invalid)?;
            if port.is_empty() {
                (name, "")
            } else {
                (name, port.strip_prefix(':').ok_or_else(invalid)?)
            }
        }
        None => text.split_once(':').unwrap_or((text, "")),
    };
    let port = match port {
        "" if text.ends_with(':') => return Err(invalid()),
        "" => DEFAULT_PORT,
        port => port
            .parse()
            .ok()
            .filter(|port| *port != 0)
            .ok_or_else(invalid)?,
    };
    let is_allowed = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '%');
    if name.is_empty() || !name.chars().all(is_allowed) {
        return Err(invalid());
    }
    Ok(Host {
        name: name.to_owned(),
        port,
    })
}

fn credentials(text: &str) -> Result<Credentials, Invalid> {
    let (user, password) = text.split_once(':').unwrap_or((text, ""));
    let user = decode(user).ok_or(Invalid::UserInformation)?;
    let password = decode(password).ok_or(Invalid::UserInformation)?;
    Ok(Credentials { user, password })
}

/// Percent-decoding, where `+` stays a plus.
fn decode(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte == b'%' {
            let high = char::from(rest.next()?).to_digit(16)?;
            let low = char::from(rest.next()?).to_digit(16)?;
            bytes.push(u8::try_from(high * 16 + low).expect("two hexadecimal digits are one byte"));
        } else {
            bytes.push(byte);
        }
    }
    String::from_utf8(bytes).ok()
}

fn boolean(option: &'static str, value: &str) -> Result<bool, Invalid> {
    match value.to_ascii_lowercase().as_str() {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => Err(Invalid::Value {
            option,
            value: value.to_owned(),
            expected: "true or false",
        }),
    }
}

fn number(option: &'static str, value: &str) -> Result<u64, Invalid> {
    value.parse().map_err(|_| Invalid::Value {
        option,
        value: value.to_owned(),
        expected: "a number",
    })
}

fn milliseconds(option: &'static str, value: &str) -> Result<Duration, Invalid> {
    match value.parse() {
        Ok(milliseconds) if milliseconds > 0 => Ok(Duration::from_millis(milliseconds)),
        _ => Err(Invalid::Value {
            option,
            value: value.to_owned(),
            expected: "a number of milliseconds above 0",
        }),
    }
}

fn preference(value: &str) -> Result<NodePreference, Invalid> {
    match value.to_ascii_lowercase().as_str() {
        "leader" => Ok(NodePreference::Leader),
        "follower" => Ok(NodePreference::Follower),
        "random" => Ok(NodePreference::Random),
        "readonlyreplica" => Ok(NodePreference::ReadOnlyReplica),
        _ => Err(Invalid::Value {
            option: "nodePreference",
            value: value.to_owned(),
            expected: "leader, follower, random or readOnlyReplica",
        }),
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.contains(':') {
            write!(f, "[{}]:{}", self.name, self.port)
        } else {
            write!(f, "{}:{}", self.name, self.port)
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("hosts", &self.hosts)
            .field("discover", &self.discover)
            .field("credentials", &self.credentials)
            .field("token", &self.token)
            .field("tls", &self.tls)
            .field("node_preference", &self.node_preference)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Settings {
        text.parse()
            .unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn reject(text: &str) -> Invalid {
        text.parse::<Settings>().expect_err(text)
    }

    fn at(name: &str, port: u16) -> Host {
        Host {
            name: name.to_owned(),
            port,
        }
    }

    #[test]
    fn every_scheme_is_understood_with_and_without_discovery() {
        for scheme in SCHEMES {
            assert!(!parse(&format!("{scheme}://localhost")).discover);
            assert!(parse(&format!("{scheme}+discover://localhost")).discover);
        }
        assert!(parse("KurrentDB+Discover://localhost").discover);
        assert_eq!(
            reject("http://localhost"),
            Invalid::Scheme("http".to_owned())
        );
        assert_eq!(
            reject("localhost:2113"),
            Invalid::NoScheme("localhost:2113".to_owned())
        );
    }

    #[test]
    fn hosts_have_ports_or_the_default_one() {
        assert_eq!(
            parse("esdb://a,b:1,[::1]:2,[fe80::1]").hosts,
            [at("a", 2113), at("b", 1), at("::1", 2), at("fe80::1", 2113)]
        );
        assert!(parse("esdb://a,b").discover, "several hosts are a cluster");
        for bad in [
            "esdb://",
            "esdb://a:x",
            "esdb://a:0",
            "esdb://a:",
            "esdb://:1",
            "esdb://a b",
            "esdb://[::1",
            "esdb://a,,b",
            "esdb://a:99999",
        ] {
            assert!(matches!(reject(bad), Invalid::Host(_)), "{bad}");
        }
    }

    #[test]
    fn user_information_is_percent_decoded() {
        let settings = parse("kurrentdb://ad%40min:p%3Aw+%C3%BC@h:1?tls=false");
        let credentials = settings.credentials.as_ref().expect("given");
        assert_eq!(
            (credentials.user.as_str(), credentials.password.as_str()),
            ("ad@min", "p:w+ü")
        );
        assert!(
            !format!("{settings:?}").contains("p:w"),
            "a password is never shown"
        );
        assert_eq!(parse("kurrentdb://u:a@b@h").hosts, [at("h", 2113)]);
        assert_eq!(reject("kurrentdb://u:%zz@h"), Invalid::UserInformation);
        assert_eq!(reject("kurrentdb://u:%f@h"), Invalid::UserInformation);
        assert_eq!(reject("kurrentdb://u:%ff@h"), Invalid::UserInformation);
    }

    #[test]
    fn a_password_file_needs_a_user_without_a_password() {
        let settings = parse("kurrentdb://ann@h?passwordFile=/run/a%20b");
        assert_eq!(settings.password_file, Some(PathBuf::from("/run/a b")));
        for authority in ["h", "@h", "ann:secret@h"] {
            let text = format!("kurrentdb://{authority}?passwordFile=/p");
            assert_eq!(reject(&text), Invalid::PasswordFile, "{text}");
        }
    }

    #[test]
    fn a_token_file_excludes_a_user() {
        let settings = parse("kurrentdb://h?tokenFile=/run/token");
        assert_eq!(settings.token, Some(TokenSource::file("/run/token")));
        assert_eq!(reject("kurrentdb://a:b@h?tokenFile=/t"), Invalid::TokenFile);
    }

    #[test]
    fn no_error_repeats_a_password() {
        for text in [
            "admin:hunter2@h:2113",
            "admin:hunter2://x@h",
            "esdb:/admin:hunter2@h",
            "esdb://admin:hunter2",
            "esdb://admin:hunter2?x@h",
            "esdb://admin:1?hunter2@h",
            "esdb://admin:1?hunter2=x@h",
        ] {
            let error = reject(text);
            assert!(
                !format!("{error} {error:?}").contains("hunter2"),
                "{text}: {error}"
            );
        }
        assert!(
            parse("esdb://h?tlsCaFile=/home/a@b/ca.crt")
                .tls_ca_file
                .is_some()
        );
    }

    #[test]
    fn options_are_matched_without_case() {
        let settings = parse(
            "esdb://h/?TLS=False&tlsVerifyCert=false&NODEPREFERENCE=Follower&maxDiscoverAttempts=3&discoveryInterval=7\
             &gossipTimeout=8&keepAliveInterval=9&keepAliveTimeout=10&defaultDeadline=11&connectionName=me&tlsCaFile=/c",
        );
        assert!(!settings.tls && !settings.tls_verify_cert);
        assert_eq!(settings.node_preference, NodePreference::Follower);
        assert_eq!(settings.max_discover_attempts, 3);
        assert_eq!(settings.discovery_interval, Duration::from_millis(7));
        assert_eq!(settings.gossip_timeout, Duration::from_millis(8));
        assert_eq!(settings.keep_alive_interval, Some(Duration::from_millis(9)));
        assert_eq!(settings.keep_alive_timeout, Duration::from_millis(10));
        assert_eq!(settings.default_deadline, Duration::from_millis(11));
        assert_eq!(settings.connection_name.as_deref(), Some("me"));
        assert_eq!(settings.tls_ca_file, Some(PathBuf::from("/c")));
    }

    #[test]
    fn options_of_other_clients_are_reported_but_not_rejected() {
        let settings = parse("esdb://h?throwOnAppendFailure=true&tls=false&dnsDiscover=false");
        assert_eq!(settings.ignored, ["throwOnAppendFailure", "dnsDiscover"]);
    }

    #[test]
    fn a_wrong_value_names_its_option() {
        for (text, name) in [
            ("esdb://h?tls=maybe", "tls"),
            ("esdb://h?nodePreference=boss", "nodePreference"),
            ("esdb://h?gossipTimeout=0", "gossipTimeout"),
            ("esdb://h?defaultDeadline=soon", "defaultDeadline"),
        ] {
            assert!(
                matches!(reject(text), Invalid::Value { option, .. } if option == name),
                "{text}"
            );
        }
        assert_eq!(reject("esdb://h?tls"), Invalid::NoValue("tls".to_owned()));
        assert_eq!(reject("esdb://h?userCertFile=a"), Invalid::HalfCertificate);
    }
}
