"""Runs each attack against a new node with TLS and accounts, and prints what it cost the node."""

import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import launcher
from attacks import ATTACKS
from wire import PASSWORD, PATIENCE_SECONDS, STREAMS, Account, append_messages

MIB = 1024 * 1024
MEMORY_MIB_MAX = 256
WAIT_SECONDS_MAX = 1.0
IDLE_SECONDS = 5


class Target:
    """The node under attack, and what the administrator does to it."""

    def __init__(self, binary, directory):
        self.binary = binary
        self.cluster = launcher.Cluster.create(binary, directory, 1, tls=True, password=PASSWORD)
        [self.node] = self.cluster.nodes

    def start(self):
        self.cluster.start(timeout=PATIENCE_SECONDS)
        self.eventually("stream", "append", "started-1", "--type", "T", "--data", "{}")

    def command(self, *words, text=""):
        command = [self.binary, *words, "--server", self.cluster.url]
        environment = launcher.clean_environment()
        return subprocess.run(command, input=text, env=environment, capture_output=True, text=True)

    def administer(self, *words, text=""):
        done = self.command(*words, text=text)
        if done.returncode != 0:
            raise RuntimeError(f"annals {' '.join(words)}: {done.stderr}")

    def eventually(self, *words):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (done := self.command(*words)).returncode != 0:
            if time.monotonic() > deadline:
                raise RuntimeError(f"annals {' '.join(words)}: {done.stderr}")
            time.sleep(0.1)

    def create_projection(self, name, definition):
        file = self.cluster.directory / "definition"
        file.write_text(definition)
        self.administer("projection", "create", name, "--file", str(file))
        self.administer("projection", "grant", name, "attacker")

    def reset_peak_memory(self):
        Path(f"/proc/{self.node.pid}/clear_refs").write_text("5")

    def cpu_seconds(self):
        fields = Path(f"/proc/{self.node.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def bystander(port, ca_file, pipe):
    """Appends small events until it is told to stop, and reports the longest wait and the failures."""
    account = Account(port, ca_file, "bystander")
    channel = account.channel()

    def append():
        list(account.call(channel, STREAMS + "Append", append_messages("bystander-1", [b"{}"])))

    append()
    pipe.send("ready")
    longest_wait = 0.0
    failures = 0
    while not pipe.poll(0.02):
        begun = time.monotonic()
        try:
            append()
        except Exception:
            failures += 1
        longest_wait = max(longest_wait, time.monotonic() - begun)
    pipe.send((longest_wait, failures))


def idle(account):
    time.sleep(IDLE_SECONDS)
    return 1


def measure(target, name, prepare, attack):
    """Prints the row of one attack. Returns true if it stayed within the bars."""
    node = target.node
    target.start()
    for login in ("attacker", "bystander"):
        target.administer("user", "create", login, "--password-stdin", text=PASSWORD + "\n")
    if prepare:
        # The restart keeps the memory that this takes out of the baseline.
        account = Account(node.port, node.ca_file, "attacker")
        prepare(target, account)
        account.close()
        node.stop(timeout=PATIENCE_SECONDS)
        target.start()

    # The first call of each account checks its password.
    account = Account(node.port, node.ca_file, "attacker")
    account.request("/stats").read()
    account.sent_bytes = 0
    pipe, bystanders_pipe = multiprocessing.Pipe()
    other = multiprocessing.Process(target=bystander, args=(node.port, node.ca_file, bystanders_pipe), daemon=True)
    other.start()
    bystanders_pipe.close()
    pipe.recv()

    target.reset_peak_memory()
    memory_before = node.memory_bytes("VmRSS")
    cpu_before = target.cpu_seconds()
    served = attack(account)
    cpu = target.cpu_seconds() - cpu_before
    memory = node.memory_bytes("VmHWM") - memory_before
    pipe.send("stop")
    longest_wait, failures = pipe.recv()
    other.join()
    account.close()

    checks = {
        "memory": memory > MEMORY_MIB_MAX * MIB,
        "wait": longest_wait > WAIT_SECONDS_MAX,
        "appends failed": failures > 0,
        "nothing served": served == 0,
    }
    exceeded = [bar for bar, is_exceeded in checks.items() if is_exceeded]
    sent = account.sent_bytes
    per_byte = f"{cpu * 1e9 / sent:,.0f} | {memory / sent:,.1f}" if sent else "– | –"
    figures = f"{sent:,} | {served} | {cpu:.2f} | {memory / MIB:.0f} | {per_byte} | {longest_wait * 1e3:,.0f}"
    print(f"| {name} | {figures} | {', '.join(exceeded) or 'ok'} |", flush=True)
    return not exceeded


def main(binary, *words):
    multiprocessing.set_start_method("spawn")
    chosen = [attack for attack in ATTACKS if not words or any(word in attack[0] for word in words)]
    if not chosen:
        sys.exit("no attack has one of these words in its name")
    print("| attack | bytes sent | served | CPU s | peak MiB | CPU ns per byte | memory per byte | longest wait ms | |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|---|", flush=True)
    failed = 0
    for name, prepare, attack in [("idle", None, idle), *chosen]:
        with tempfile.TemporaryDirectory(prefix="annals-amplification-") as directory:
            target = Target(binary, directory)
            try:
                failed += not measure(target, name, prepare, attack)
            except Exception as error:
                failed += 1
                print(f"| {name} | | | | | | | | did not run: {' '.join(str(error).split())[:300]} |", flush=True)
            finally:
                target.cluster.kill()
    if failed:
        sys.exit(f"{failed} rows are above {MEMORY_MIB_MAX} MiB or {WAIT_SECONDS_MAX} s, or did not run")


if __name__ == "__main__":
    main(*sys.argv[1:])
