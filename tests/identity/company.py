"""A cluster as a company runs it, with TLS and identity providers, and the ways in which its users log in."""

import contextlib
import json
import os
import subprocess
import time

import launcher
from form_browser import FormBrowser

# In seconds. Only a failure uses it up.
TIMEOUT = 60


def wait_until(description, condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"waited until {description}"
        time.sleep(0.05)


class Company(launcher.Cluster):
    @classmethod
    @contextlib.contextmanager
    def launch(cls, directory, size=3, settings=(), **options):
        """Starts a cluster. At the end, its nodes must still run and must not have panicked."""
        auth_secrets_dir = directory / "auth-secrets"
        auth_secrets_dir.mkdir(parents=True)
        settings = [f"auth_secrets_dir={auth_secrets_dir}", *settings]
        with cls.create(
            os.environ["ANNALS_BINARY"], directory, size, tls=True, settings=settings, **options
        ) as company:
            company.auth_secrets_dir = auth_secrets_dir
            company.start()
            yield company
            failures = [failure for node in company.nodes for failure in launcher.stop_and_check(node)]
            assert failures == []

    def url_for(self, login=None, password=None, addresses=None):
        """Returns a connection string, without credentials if there is no login."""
        credentials = f"{login}:{password}@" if login else ""
        return f"kurrentdb://{credentials}{','.join(addresses or self.addresses)}?tls=true&tlsCaFile={self.ca_file}"

    def run(self, *arguments, url=None, stdin=""):
        """Runs a command, by default as the administrator, and returns the process. It may have failed."""
        command = [self.binary, *map(str, arguments), "--server", url or self.url]
        environment = launcher.clean_environment()
        return subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=TIMEOUT, env=environment)

    def annals(self, *arguments, url=None, stdin=""):
        """Runs a command that must succeed, and returns the JSON objects that it prints."""
        result = self.run(*arguments, "-o", "json", url=url, stdin=stdin)
        assert result.returncode == 0, f"annals {arguments}: {result.stderr}"
        return [json.loads(line) for line in result.stdout.splitlines()]

    def wait_for_nodes(self):
        """Waits until every node has applied all changes that have been acknowledged."""
        position = max(node.metric("annals_position") for node in self.nodes)
        for node in self.nodes:
            wait_until(f"{node.name} has caught up", lambda: node.metric("annals_position") >= position)

    def add_provider(self, server, definition=None):
        server.install(self.auth_secrets_dir)
        self.annals("auth", "provider", "apply", "/dev/stdin", stdin=definition or server.definition())
        self.wait_for_nodes()

    def create_service(self, login, *groups):
        """Creates a service account, and returns an API key of it."""
        self.annals("user", "create", login, "--service", *(f"--group={group}" for group in groups))
        [key] = self.annals("user", "key", "create", login, "--expires", "1d")
        self.wait_for_nodes()
        return key["secret"]

    # --- Logging in ---

    @property
    def console_url(self):
        return f"https://{self.addresses[0]}"

    def callback_url(self, provider):
        return f"{self.console_url}/sign-in/{provider}/callback"

    def try_console_sign_in(self, server, user):
        """Runs the authorization code flow. Returns the browser, and the status of the callback."""
        browser = FormBrowser(self.ca_file)
        status, headers, page = browser.request(f"{self.console_url}/sign-in/{server.name}")
        assert status == 303, page
        callback = server.sign_in(headers["Location"], user)
        assert callback.startswith(self.callback_url(server.name)), callback
        status, _, _ = browser.request(callback)
        return browser, status

    def sign_in_to_console(self, server, user):
        """Signs in with the authorization code flow, and returns the browser."""
        browser, status = self.try_console_sign_in(server, user)
        assert status == 200
        return browser


class Workstation:
    """A user's command line, with a configuration directory of its own and a context for the cluster."""

    def __init__(self, company, directory):
        self.binary = company.binary
        self.directory = directory
        self.environment = launcher.clean_environment() | {"XDG_CONFIG_HOME": str(directory)}
        self.annals("context", "create", "company", company.url_for(), "--select")

    def run(self, *arguments):
        command = [self.binary, *arguments]
        return subprocess.run(command, input="", text=True, capture_output=True, timeout=TIMEOUT, env=self.environment)

    def annals(self, *arguments):
        """Runs a command that must succeed, and returns its output."""
        result = self.run(*arguments)
        assert result.returncode == 0, f"annals {arguments}: {result.stderr}"
        return result.stdout

    def log_in(self, server, user):
        """Runs `annals auth login`, and approves the device as the user."""
        command = [self.binary, "auth", "login", "--provider", server.name, "--provider-ca-file", server.ca_file]
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        with subprocess.Popen(command, text=True, env=self.environment, **pipes) as process:
            try:
                printed = ""
                for line in process.stderr:
                    printed += line
                    if line.startswith("  https://"):
                        server.sign_in(line.strip(), user)
                        break
                assert process.wait(TIMEOUT) == 0, printed + process.stderr.read()
            finally:
                process.kill()
