#!/usr/bin/env python3
"""Starts real identity providers for tests: Debian's OpenLDAP and npm's `oidc-provider`.

Both listen on loopback with TLS, run without root, and keep their files in a directory of the
caller's. `scripts/setup --with-identity` installs what they need.

    with Directory(work / "ldap") as ldap, TokenIssuer(work / "oidc") as oidc:
        for server in (ldap, oidc):
            server.install(auth_secrets_dir)
        definition = oidc.definition()      # TOML for `annals auth provider apply`
        token = oidc.token("shop")

For other languages, the command `serve` starts the servers, prints one line of JSON that describes
them, and runs until its standard input is closed or it receives SIGTERM. See --help.
"""

import argparse
import base64
import contextlib
import json
import os
import secrets
import shutil
import socket
import ssl
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from pathlib import Path

from form_browser import FormBrowser
from launcher import HOST, POLL_INTERVAL, READY_TIMEOUT, LaunchError, exit_on_stop_signals, free_ports

HERE = Path(__file__).absolute().parent
CACHE_HOME = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
CACHE = Path(os.environ.get("ANNALS_CACHE") or CACHE_HOME / "annals")

# The default users of both servers, with their groups at the provider. Carol has no mapped group.
USERS = {"ann": ["shop-team"], "bob": ["shop-team", "platform-team"], "carol": ["visitors"], "dora": ["admin-team"]}
# The default clients that get tokens with their own credentials, with their groups.
SERVICES = {"shop": ["shop-team"], "stranger": ["visitors"]}
# The default mapping from groups at the provider to groups in Annals.
MAPPING = {"shop-team": ["orders"], "platform-team": ["$ops"], "admin-team": ["$admins"]}


def toml_table(name, values):
    """Formats a table of strings, numbers and lists. JSON writes those as TOML does."""
    lines = [f"{json.dumps(key)} = {json.dumps(value)}" for key, value in values.items()]
    return "\n".join([f"[{name}]", *lines, ""])


def provider_definition(name, tables):
    """Returns the TOML of a provider. `tables` maps the name of each table to its values."""
    return "\n".join([f'name = "{name}"\n', *(toml_table(table, values) for table, values in tables.items())])


def openssl(directory, arguments):
    result = subprocess.run(["openssl", *arguments.split()], cwd=directory, capture_output=True, text=True)
    if result.returncode != 0:
        raise LaunchError(f"openssl {arguments}: {result.stderr}")


class Server:
    """A process with a directory and a CA of its own. As a context manager, it starts and is killed.

    Subclasses define `command` and `secret_files`.
    """

    ready_timeout = READY_TIMEOUT

    def __init__(self, directory, name):
        self.directory = Path(directory).absolute()
        self.directory.mkdir(parents=True)
        self.name = name
        self.port = free_ports(1)[0]
        self.log = self.directory / "log"
        self.environment = {}
        self.process = None

        self.ca_file = self.directory / "ca.pem"
        self.certificate_file = self.directory / "server.pem"
        self.key_file = self.directory / "server.key"
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 7"
        openssl(
            self.directory,
            f"{request} -subj /CN={name}-ca -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign",
        )
        openssl(
            self.directory,
            f"{request} -subj /CN={name} -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key"
            f" -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:{HOST},DNS:localhost",
        )

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        """Starts the server and waits until it is ready. After `kill`, it has the same ports and keys."""
        assert self.process is None, f"{self.name} is already running"
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | self.environment
            )
        deadline = time.monotonic() + self.ready_timeout
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.kill)
            while not self.is_ready():
                if self.process.poll() is not None or time.monotonic() > deadline:
                    raise LaunchError(f"{self.name} did not start:\n{self.log.read_text(errors='replace')[-2000:]}")
                time.sleep(POLL_INTERVAL)
            on_failure.pop_all()

    def is_ready(self):
        try:
            connection = socket.create_connection((HOST, self.port), timeout=5)
            self.tls_context().wrap_socket(connection, server_hostname=HOST).close()
        except OSError:
            return False
        return True

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def tls_context(self):
        return ssl.create_default_context(cafile=self.ca_file)

    def install(self, auth_secrets_dir):
        """Writes the files that the definition names."""
        auth_secrets_dir = Path(auth_secrets_dir)
        auth_secrets_dir.mkdir(parents=True, exist_ok=True)
        for name, content in self.secret_files().items():
            (auth_secrets_dir / name).write_text(content)


# --- LDAP ---

SLAPD = "/usr/sbin/slapd"
SUFFIX = "dc=example,dc=com"
USER_BASE = f"ou=people,{SUFFIX}"
GROUP_BASE = f"ou=groups,{SUFFIX}"
BIND_DN = f"cn=annals,{SUFFIX}"

# With `allow bind_anon_dn`, a bind with a DN and an empty password succeeds, as it does in Active
# Directory. A client that does not reject empty passwords would then let anybody in.
SLAPD_CONF = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload memberof
pidfile "{directory}/slapd.pid"
allow bind_anon_dn
TLSCertificateFile "{directory}/server.pem"
TLSCertificateKeyFile "{directory}/server.key"

database mdb
suffix "{suffix}"
directory "{directory}/data"
dbnosync
overlay memberof
access to attrs=userPassword by anonymous auth by * none
access to * by dn.exact="{bind_dn}" read by anonymous auth by * none
"""


def ldif_entry(dn, *attributes):
    """Formats an entry. The attributes are pairs of a name and a value."""
    pairs = [("dn", dn), *attributes]
    return "".join(f"{name}:: {base64.b64encode(value.encode()).decode()}\n" for name, value in pairs) + "\n"


class Directory(Server):
    """OpenLDAP, with LDAPS on `port` and StartTLS on `starttls_port`. Its log lists each operation.

    users:      for each login, its groups. Users have `memberOf`, and groups have `member`.
    extra_ldif: further entries, such as a second one with the same `uid`
    """

    def __init__(self, directory, name="dir", *, users=USERS, extra_ldif=""):
        if not os.path.exists(SLAPD):
            raise LaunchError("slapd is missing: run scripts/setup --with-identity")
        super().__init__(directory, name)
        self.starttls_port = free_ports(1)[0]
        self.ldaps_url = f"ldaps://{HOST}:{self.port}"
        self.starttls_url = f"ldap://{HOST}:{self.starttls_port}"
        # Random passwords, so that a test can search for them.
        self.bind_password = secrets.token_hex(16)
        self.passwords = {login: secrets.token_hex(16) for login in users}

        self.conf = self.directory / "slapd.conf"
        self.conf.write_text(SLAPD_CONF.format(directory=self.directory, suffix=SUFFIX, bind_dn=BIND_DN))
        self.load(users, extra_ldif)

    def load(self, users, extra_ldif=""):
        """Replaces all entries. The server must not be running. Known logins keep their passwords."""
        assert self.process is None, "slapd must be stopped while its database is replaced"
        for login in users:
            self.passwords.setdefault(login, secrets.token_hex(16))
        ldif = self.directory / "entries.ldif"
        ldif.write_text(self._ldif(users) + extra_ldif)

        data = self.directory / "data"
        if data.exists():
            shutil.rmtree(data)
        data.mkdir()
        result = subprocess.run([SLAPD, "-T", "add", "-f", self.conf, "-l", ldif], capture_output=True, text=True)
        if result.returncode != 0:
            raise LaunchError(f"slapd rejected {ldif}: {result.stderr}")

    def _ldif(self, users):
        entries = [
            ldif_entry(SUFFIX, ("objectClass", "domain"), ("dc", "example")),
            ldif_entry(USER_BASE, ("objectClass", "organizationalUnit"), ("ou", "people")),
            ldif_entry(GROUP_BASE, ("objectClass", "organizationalUnit"), ("ou", "groups")),
            ldif_entry(
                BIND_DN,
                ("objectClass", "person"),
                ("cn", "annals"),
                ("sn", "annals"),
                ("userPassword", self.bind_password),
            ),
        ]
        # An offline load bypasses the overlay, so both directions of a membership are written here.
        members = {}
        for login, groups in users.items():
            dn = f"uid={login},{USER_BASE}"
            names = [("uid", login), ("cn", login), ("sn", login), ("mail", f"{login}@example.com")]
            password = ("userPassword", self.passwords[login])
            memberships = [("memberOf", self.group_dn(group)) for group in groups]
            entries.append(ldif_entry(dn, ("objectClass", "inetOrgPerson"), *names, password, *memberships))
            for group in groups:
                members.setdefault(group, []).append(("member", dn))
        for group, attributes in members.items():
            dn = self.group_dn(group)
            entries.append(ldif_entry(dn, ("objectClass", "groupOfNames"), ("cn", group), *attributes))
        return "".join(entries)

    @staticmethod
    def group_dn(group):
        return f"cn={group},{GROUP_BASE}"

    def command(self):
        # With -d, slapd stays in the foreground. The level `stats` logs operations, but no passwords.
        return [SLAPD, "-d", "stats", "-f", self.conf, "-h", f"{self.starttls_url} {self.ldaps_url}"]

    def secret_files(self):
        return {f"{self.name}-ca.pem": self.ca_file.read_text(), f"{self.name}-password": f"{self.bind_password}\n"}

    def definition(self, mapping=MAPPING, *, starttls=False, search_groups=False, **settings):
        """Returns the provider's TOML. `mapping` names groups by `cn`, and `settings` go into [ldap]."""
        ldap = {
            "url": self.starttls_url if starttls else self.ldaps_url,
            "ca_file": f"{self.name}-ca.pem",
            "bind_dn": BIND_DN,
            "bind_password_file": f"{self.name}-password",
            "user_base": USER_BASE,
        }
        if search_groups:
            ldap["group_base"] = GROUP_BASE
        groups = {self.group_dn(group): mapped for group, mapped in mapping.items()}
        return provider_definition(self.name, {"ldap": ldap | settings, "groups": groups})


# --- OpenID Connect ---

AUDIENCE = "annals"
CLI_CLIENT = "annals-cli"
CONSOLE_CLIENT = "annals-console"


def install_oidc_provider():
    """Installs the packages of the lock file into the cache, and returns their directory."""
    home = subprocess.check_output([HERE / "install", "node", "oidc-provider", HERE / "oidc"], text=True)
    return Path(home.strip(), "node_modules")


class OpenIdServer(Server):
    """What OpenID providers have in common. Subclasses set `issuer`."""

    def __init__(self, directory, name, redirect_urls):
        super().__init__(directory, name)
        self.redirect_urls = list(redirect_urls)
        # The secret of all confidential clients. It is random, so that a test can search for it.
        self.client_secret = secrets.token_hex(16)

    def fetch_json(self, url, form=None):
        body = urllib.parse.urlencode(form).encode() if form else None
        with urllib.request.urlopen(url, body, timeout=60, context=self.tls_context()) as response:
            return json.load(response)

    def discovery(self):
        return self.fetch_json(f"{self.issuer}/.well-known/openid-configuration")

    def token(self, service="shop", **parameters):
        """Returns an access token from the client credentials flow."""
        form = {"grant_type": "client_credentials", "client_id": service, "client_secret": self.client_secret}
        return self.fetch_json(self.discovery()["token_endpoint"], form | parameters)["access_token"]

    def secret_files(self):
        return {f"{self.name}-ca.pem": self.ca_file.read_text(), f"{self.name}-secret": f"{self.client_secret}\n"}

    def definition(self, mapping=MAPPING, **settings):
        """Returns the provider's TOML. `settings` go into [oidc]. The console has the first redirect URL."""
        oidc = {"issuer": self.issuer, "audience": AUDIENCE, "ca_file": f"{self.name}-ca.pem"}
        tables = {"oidc": oidc | settings, "oidc.cli": {"client_id": CLI_CLIENT}}
        if self.redirect_urls:
            tables["oidc.console"] = {
                "client_id": CONSOLE_CLIENT,
                "client_secret_file": f"{self.name}-secret",
                "redirect_url": self.redirect_urls[0],
            }
        return provider_definition(self.name, tables | {"groups": mapping})


class TokenIssuer(OpenIdServer):
    """`oidc-provider`, with client credentials, the code flow with PKCE, the device flow and refresh tokens.

    users:          for each name, its groups. The sign-in form accepts any name and password.
    services:       for each client with the grant `client_credentials`, its groups
    lifetime:       of access tokens, in seconds. `token(lifetime=5)` overrides it for one token.
    redirect_urls:  those of the console's client
    """

    def __init__(self, directory, name="corp", *, users=USERS, services=SERVICES, lifetime=3600, redirect_urls=()):
        super().__init__(directory, name, redirect_urls)
        self.issuer = f"https://{HOST}:{self.port}"
        self.environment = {"NODE_PATH": str(install_oidc_provider())}
        self.replace_signing_key()
        settings = {
            "issuer": self.issuer,
            "audience": AUDIENCE,
            "users": users,
            "services": services,
            "lifetime": lifetime,
            "cliClient": CLI_CLIENT,
            "consoleClient": CONSOLE_CLIENT,
            "clientSecret": self.client_secret,
            "redirectUrls": self.redirect_urls,
            "signingKeyFile": str(self.directory / "signing.key"),
            "certificateFile": str(self.certificate_file),
            "keyFile": str(self.key_file),
        }
        (self.directory / "settings.json").write_text(json.dumps(settings))

    def replace_signing_key(self):
        """Creates the key that the server uses from its next start."""
        openssl(self.directory, "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out signing.key")

    def command(self):
        return ["node", HERE / "oidc" / "server.js", self.directory / "settings.json"]

    def sign_in(self, url, user):
        """Submits the provider's forms as a user would, starting at the URL.

        For an authorization URL, it returns the redirect to the client, without following it. For
        a device's `verification_uri_complete`, it approves the device and returns None.
        """
        return FormBrowser(self.ca_file).complete(url, {"login": user, "password": "any"})


# --- The command `serve` ---


def serve(arguments):
    directory = arguments.directory.absolute()
    description = {"auth_secrets_dir": str(directory / "secrets")}
    with contextlib.ExitStack() as stack:

        def start(server):
            stack.enter_context(server)
            server.install(description["auth_secrets_dir"])
            definition = server.directory / "provider.toml"
            definition.write_text(server.definition())
            return {
                "name": server.name,
                "pid": server.process.pid,
                "definition_file": str(definition),
                "ca_file": str(server.ca_file),
                "log": str(server.log),
            }

        if arguments.only != "oidc":
            extra_ldif = arguments.ldif.read_text() if arguments.ldif else ""
            ldap = Directory(directory / "ldap", extra_ldif=extra_ldif)
            urls = {"ldaps_url": ldap.ldaps_url, "starttls_url": ldap.starttls_url}
            description["ldap"] = start(ldap) | urls | {"passwords": ldap.passwords}
        if arguments.only != "ldap":
            oidc = TokenIssuer(directory / "oidc", lifetime=arguments.lifetime, redirect_urls=arguments.redirect_url)
            description["oidc"] = start(oidc) | {"issuer": oidc.issuer, "client_secret": oidc.client_secret}
            description["oidc"]["token"] = oidc.token()
        print(json.dumps(description), flush=True)
        sys.stdin.read()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    action = parser.add_subparsers(required=True).add_parser("serve", help="run the servers until the input ends")
    action.add_argument("directory", type=Path)
    action.add_argument("--only", choices=["ldap", "oidc"])
    action.add_argument("--ldif", type=Path, help="a file with further entries for the directory")
    action.add_argument("--lifetime", type=int, default=3600, help="of access tokens, in seconds")
    action.add_argument("--redirect-url", action="append", default=[], help="a callback URL of the console")
    arguments = parser.parse_args()
    exit_on_stop_signals()
    try:
        serve(arguments)
    except (LaunchError, OSError) as error:
        sys.exit(f"tests/support/identity_servers.py: {error}")


if __name__ == "__main__":
    main()
