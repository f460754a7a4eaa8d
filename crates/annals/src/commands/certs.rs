//! `annals cluster certs`: creates a CA and certificates for testing TLS.
//!
//! For test clusters only: the CA's key is stored unencrypted next to the certificates.
//! Certificates from any other CA need the same contents (docs/guides/security.md).

mod key;

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use annals_proto::KEEP_ALIVE_OPTIONS;
use annals_server::tls::identity::{PROXY_NAME, node_uri, user_uri};
use anyhow::Context as _;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use uuid::Uuid;

use crate::failure::{Code, Failure};
use crate::output;

/// Validity of a CA, in days.
const CA_DAYS: u32 = 3_650;

/// Certificates are backdated by this much to tolerate clock skew.
const BACKDATE: Duration = Duration::from_secs(3_600);

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Loopback names and addresses, which every node certificate covers.
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Flags of `annals cluster certs`.
#[derive(clap::Args)]
#[command(after_help = "\
For test clusters only: the CA's key is written next to the certificates, unencrypted.
If the directory already contains a CA (ca.crt, ca.key), it is reused, so you can add
nodes and users or renew certificates. Existing files are never overwritten.

Examples:
  annals cluster certs --out certs --nodes 127.0.0.1
  annals cluster certs --out certs --nodes annals-0.example,annals-1.example,annals-2.example --user admin
  annals cluster certs --out certs --user alice --user bob --days 30")]
pub(crate) struct Arguments {
    /// Directory for the files. Created if it does not exist.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,

    /// Host names or IP addresses of the nodes. Each gets a certificate that is also valid for
    /// localhost.
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    nodes: Vec<String>,

    /// Create a certificate for this user. May be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    user: Vec<String>,

    /// Name of the cluster: the `cluster_name` of its nodes.
    #[arg(long, value_name = "NAME", default_value = "annals")]
    cluster_name: String,

    /// Validity of the certificates for nodes and users, in days.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=CA_DAYS as i64))]
    days: u32,
}

/// A certificate or key, and its file.
struct Pem {
    path: PathBuf,
    text: String,
    secret: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let nodes: Vec<_> = arguments
        .nodes
        .iter()
        .map(|host| without_brackets(host))
        .collect();
    check(arguments, &nodes)?;
    let out = &arguments.out;
    let (issuer, mut files) = ca(out, &arguments.cluster_name)?;
    for host in &nodes {
        files.extend(leaf(
            out,
            &format!("node-{}", host.replace(':', "_")),
            node(arguments, host)?,
            &issuer,
        )?);
    }
    for name in &arguments.user {
        files.extend(leaf(
            out,
            &format!("user-{name}"),
            user(arguments, name)?,
            &issuer,
        )?);
    }
    write(out, &files)?;
    for file in &files {
        output::line(&file.path.display().to_string())?;
    }
    print_instructions(arguments, &nodes);
    Ok(())
}

/// Creates `node.crt` and `node.key` for nodes on this machine, and a CA unless the directory has one.
/// They are valid for as long as a CA, because nobody renews them.
pub(crate) fn create_for_loopback(out: &Path) -> Result<(), Failure> {
    let arguments = Arguments {
        out: out.to_owned(),
        nodes: Vec::new(),
        user: Vec::new(),
        cluster_name: "annals".to_owned(),
        days: CA_DAYS,
    };
    let (issuer, mut files) = ca(out, &arguments.cluster_name)?;
    files.extend(leaf(out, "node", node(&arguments, "localhost")?, &issuer)?);
    write(out, &files)
}

fn check(arguments: &Arguments, nodes: &[String]) -> Result<(), Failure> {
    if nodes.is_empty() && arguments.user.is_empty() {
        return Err(Failure::usage(
            "nothing to create: specify nodes with --nodes HOST,… or users with --user NAME",
        ));
    }
    let is_valid_name = |name: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        !name.is_empty() && name.chars().all(is_allowed)
    };
    if let Some(host) = nodes
        .iter()
        .find(|host| host.parse::<IpAddr>().is_err() && !is_valid_name(host))
    {
        return Err(Failure::usage(format!(
            "--nodes: \"{host}\" is not a valid host; use host names or IP addresses without a port"
        )));
    }
    if let Some(name) = arguments
        .user
        .iter()
        .filter(|name| *name != PROXY_NAME)
        .chain([&arguments.cluster_name])
        .find(|name| !is_valid_name(name))
    {
        return Err(Failure::usage(format!(
            "\"{name}\" is not a valid name for a certificate: use letters, digits, `.`, `_` and `-`"
        )));
    }
    Ok(())
}

/// Loads the CA in the directory, or creates one. Also returns the files to write for a new CA.
fn ca(out: &Path, cluster: &str) -> anyhow::Result<(Issuer<'static, KeyPair>, Vec<Pem>)> {
    let certificate = out.join("ca.crt");
    let key = out.join("ca.key");
    if certificate.exists() || key.exists() {
        let read = |path: &Path| {
            fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
        };
        let pem = read(&certificate)?;
        let ca_key = read(&key)?;
        let ca_key = key::read(&ca_key).with_context(|| {
            let file = key.display();
            format!(
                "{file} does not contain a usable signing key. Unencrypted RSA (2,048 to 4,096 bits), ECDSA \
                 (P-256, P-384) and Ed25519 keys are supported. To decrypt the key, run: \
                 openssl pkcs8 -topk8 -nocrypt -in {file} -out {file}.new && mv {file}.new {file}"
            )
        })?;
        let issuer = Issuer::from_ca_cert_pem(&pem, ca_key).with_context(|| {
            format!(
                "{} does not contain a CA certificate",
                certificate.display()
            )
        })?;
        return Ok((issuer, Vec::new()));
    }
    let mut params = CertificateParams::default();
    // Give each CA a unique name, because clients look CAs up by name and trust two during a
    // rotation.
    let (unique, _) = Uuid::new_v4().as_u64_pair();
    params.distinguished_name =
        distinguished_name(&format!("Test CA {unique:016x} of the cluster {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    valid_for(&mut params, CA_DAYS);
    let ca_key = new_key()?;
    let pem = params.self_signed(&ca_key)?.pem();
    let files = vec![
        Pem {
            path: certificate,
            text: pem,
            secret: false,
        },
        Pem {
            path: key,
            text: ca_key.serialize_pem(),
            secret: true,
        },
    ];
    Ok((Issuer::new(params, ca_key), files))
}

/// Returns the contents of a node's certificate. A node is a server, and a client of its peers.
fn node(arguments: &Arguments, host: &str) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(host);
    let local = LOOPBACK_HOSTS
        .iter()
        .filter(|local| **local != host)
        .copied();
    params.subject_alt_names = [host]
        .into_iter()
        .chain(local)
        .map(host_name)
        .collect::<Result<_, _>>()?;
    params.subject_alt_names.push(SanType::URI(
        node_uri(&arguments.cluster_name, host).try_into()?,
    ));
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    valid_for(&mut params, arguments.days);
    Ok(params)
}

fn user(arguments: &Arguments, name: &str) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(name);
    params.subject_alt_names = vec![SanType::URI(
        user_uri(&arguments.cluster_name, name).try_into()?,
    )];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    valid_for(&mut params, arguments.days);
    Ok(params)
}

/// Generates a key and signs its certificate. Returns the two files to write.
fn leaf(
    out: &Path,
    name: &str,
    mut params: CertificateParams,
    issuer: &Issuer<'static, KeyPair>,
) -> anyhow::Result<[Pem; 2]> {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let key = new_key()?;
    let certificate = params.signed_by(&key, issuer)?;
    Ok([
        Pem {
            path: out.join(format!("{name}.crt")),
            text: certificate.pem(),
            secret: false,
        },
        Pem {
            path: out.join(format!("{name}.key")),
            text: key.serialize_pem(),
            secret: true,
        },
    ])
}

/// Generates a key on the curve P-256. The library's default, P-384, makes each handshake several times as slow.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn host_name(host: &str) -> anyhow::Result<SanType> {
    Ok(match host.parse::<IpAddr>() {
        Ok(address) => SanType::IpAddress(address),
        Err(_) => SanType::DnsName(host.try_into()?),
    })
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

fn valid_for(params: &mut CertificateParams, days: u32) {
    let now = SystemTime::now();
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + DAY * days).into();
}

/// Removes the brackets of an IPv6 address.
fn without_brackets(host: &str) -> String {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .to_owned()
}

/// Writes all files, or none if any of them already exists.
fn write(out: &Path, files: &[Pem]) -> Result<(), Failure> {
    if let Some(existing) = files.iter().find(|file| file.path.exists()) {
        let text = format!(
            "{} already exists and is not overwritten: remove it first",
            existing.path.display()
        );
        return Err(Failure::new(Code::Conflict, anyhow::anyhow!(text)));
    }
    fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    for Pem { path, text, secret } in files {
        let mode = if *secret { 0o600 } else { 0o644 };
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

fn print_instructions(arguments: &Arguments, nodes: &[String]) {
    let out = arguments.out.display();
    let name = &arguments.cluster_name;
    let days = arguments.days;
    eprintln!("\nvalid for {days} days, for the cluster `{name}`\n");
    if let Some(host) = nodes.first() {
        let file = host.replace(':', "_");
        let address = if host.contains(':') {
            format!("[{host}]:2113")
        } else {
            format!("{host}:2113")
        };
        let cluster = if name == "annals" {
            String::new()
        } else {
            format!(" --cluster-name {name}")
        };
        let listen = match host.parse::<IpAddr>() {
            Ok(_) => format!("--listen {address}"),
            Err(_) => format!("--listen 0.0.0.0:2113 --node-address {address}"),
        };
        eprintln!(
            "  a node     annals serve {listen} --data DIR --bootstrap {address}{cluster} \\\n\
             \x20            --tls-cert {out}/node-{file}.crt --tls-key {out}/node-{file}.key --tls-ca {out}/ca.crt\n\
             \x20 clients    kurrentdb://{address}?tls=true&tlsCaFile={out}/ca.crt&{KEEP_ALIVE_OPTIONS}"
        );
    }
    if let Some(user) = arguments.user.first() {
        eprintln!(
            "  as a user  …&userCertFile={out}/user-{user}.crt&userKeyFile={out}/user-{user}.key"
        );
    }
    eprintln!(
        "\ndo not copy {out}/ca.key to nodes: anyone who has it can impersonate any node or user"
    );
}
