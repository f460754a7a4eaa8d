"""The other systems. Each can be stopped and frozen, names itself as a [target], and is read back."""

import asyncio
import atexit
import base64
import glob
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import duckdb
import nats
import pika
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import PATIENCE, free_port, sql, until
from standardwebhooks import Webhook

SECRET = os.environ["CONNECTOR_HOOK_SECRET"] = "whsec_" + base64.b64encode(b"twenty-four bytes at least").decode()


def directory():
    path = Path(tempfile.mkdtemp(prefix="annals-connectors-"))
    atexit.register(shutil.rmtree, path, ignore_errors=True)
    return path


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Server:
    """A process. `read` returns the data of the events that a connector has written, in their order there."""

    exactly_once = True

    def __init__(self):
        self.directory, self.port, self.variables = directory(), free_port(), {}
        self.command = self.prepare()
        atexit.register(self.stop)
        self.start()

    def start(self):
        log, variables = open(self.directory / "output", "a"), os.environ | self.variables
        self.process = subprocess.Popen(self.command, env=variables, stdout=log, stderr=log, start_new_session=True)
        until("the server listens", lambda: listens(self.port) or self.process.poll() is not None)
        assert self.process.poll() is None, (self.directory / "output").read_text()[-2000:]

    def signal(self, number):
        os.killpg(self.process.pid, number)

    def stop(self):
        if self.process.poll() is None:
            self.signal(signal.SIGKILL)
            self.process.wait()


class Postgres:
    exactly_once = True
    head = f"kind = 'postgres'\nurl = '{os.environ['DATABASE_URL']}'\n"

    def target(self, name):
        # Without a key, which would hide a repetition.
        sql(f"create table {name} (arrival serial, n int, s int)")
        return (
            self.head
            + f"on = [{{ sql = 'insert into {name} (n, s) values ($1, $2)', args = ['.data.n + 0', '.data.s'] }}]"
        )

    def read(self, name):
        return list(map(json.loads, sql(f"select to_json(t) from {name} t order by arrival")))

    def start(self):
        subprocess.run(os.environ["POSTGRES_CTL"] + " start", shell=True, check=True)

    def stop(self):
        subprocess.run(os.environ["POSTGRES_CTL"] + " stop", shell=True, check=True)

    def signal(self, number):
        pid = Path(os.environ["DATABASE_URL"].split("host=")[1], "data/postmaster.pid").read_text().split()[0]
        os.kill(int(pid), number)
        subprocess.run(["pkill", f"-{int(number)}", "-P", pid], check=True)


class Pgbouncer(Server):
    """PgBouncer in transaction mode. It uses its server connections in turn, so that no client keeps one."""

    def prepare(self):
        self.url = f"postgres://app@127.0.0.1:{self.port}/postgres?sslmode=disable"
        self.directory.chmod(0o755)
        settings = self.directory / "pgbouncer.ini"
        settings.write_text(
            f"[databases]\npostgres = host={os.environ['DATABASE_URL'].split('host=')[1]} user=app\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\nauth_type = any\n"
            "pool_mode = transaction\ndefault_pool_size = 2\nserver_round_robin = 1\n"
        )
        # It does not run as root.
        return ["/usr/sbin/pgbouncer", *(["-u", "postgres"] if os.geteuid() == 0 else []), settings]

    def on_each_connection(self, query):
        """Returns the result of a query on each of the two server connections."""
        command = ["psql", "-XqAt", self.url]
        clients = [
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) for _ in range(2)
        ]
        results = []
        for client in clients:
            print(f"begin; {query};", file=client.stdin, flush=True)
            results.append(client.stdout.readline().strip())
        for client in clients:
            client.communicate("commit;")
        return results

    def target(self, name):
        return Postgres().target(name).replace(os.environ["DATABASE_URL"], self.url)

    def read(self, name):
        return Postgres().read(name)


class Parquet:
    exactly_once, format, reader = True, "parquet", "read_parquet"

    def __init__(self):
        self.directory = directory()

    def target(self, name):
        return f"kind = 'files'\npath = '{self.directory}/{name}'\nformat = '{self.format}'\ncut_seconds = 0"

    def select(self, name, columns):
        files = sorted(file for file in glob.glob(f"{self.directory}/{name}/*/*") if "#" not in file)
        return files and duckdb.connect().execute(f"select {columns} from {self.reader}(?)", [files]).fetchall()

    def read(self, name):
        return [json.loads(data) for (data,) in self.select(name, "data::json")]


class Ndjson(Parquet):
    format, reader = "ndjson", "read_ndjson"


class S3(Server, Parquet):
    """SeaweedFS. Its objects are copied into a directory, and read there."""

    def prepare(self):
        self.url = f"http://127.0.0.1:{self.port}"
        os.environ |= {"AWS_ENDPOINT": self.url, "AWS_ALLOW_HTTP": "true", "AWS_SKIP_SIGNATURE": "true"}
        permissions = {"identities": [{"name": "anonymous", "actions": ["Admin", "Read", "Write", "List"]}]}
        (self.directory / "s3.json").write_text(json.dumps(permissions))
        ports = [f"-{part}.port={free_port()}" for part in ("master", "volume", "filer")]
        # By default, each part takes its port plus 10,000 for gRPC, which nobody has reserved.
        ports += [f"-{part}.port.grpc={free_port()}" for part in ("master", "volume", "filer", "s3")]
        return [
            os.environ["WEED"],
            "server",
            "-ip=127.0.0.1",
            f"-dir={self.directory}",
            "-master.volumeSizeLimitMB=64",
            # Each bucket takes up to seven volumes. With the default of eight, writes to a later bucket hang.
            "-volume.max=100",
            "-s3",
            f"-s3.config={self.directory}/s3.json",
            f"-s3.port={self.port}",
            "-s3.port.iceberg=0",
            *ports,
        ]

    def target(self, name):
        subprocess.run(["curl", "-fsS", "-XPUT", f"{self.url}/{name}"], check=True)
        return super().target(name).replace(f"{self.directory}/{name}", f"s3://{name}/{name}")

    def download(self, name):
        for key in re.findall(
            "<Key>(.*?)</Key>", subprocess.check_output(["curl", "-fsS", f"{self.url}/{name}"], text=True)
        ):
            subprocess.run(
                ["curl", "-fsS", "--create-dirs", "-o", self.directory / key, f"{self.url}/{name}/{key}"], check=True
            )

    def read(self, name):
        self.download(name)
        return super().read(name)


class Http:
    """A receiver that checks signatures with the library of Standard Webhooks. `answers` makes it misbehave."""

    exactly_once = False

    def __init__(receiver):
        receiver.taken, receiver.answers = defaultdict(list), {}

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                name, body = self.path[1:], self.rfile.read(int(self.headers["content-length"]))
                data = Webhook(SECRET).verify(body, dict(self.headers))
                status, headers, chunks = receiver.answers.get(name, lambda *_: None)(data, self.headers) or (
                    204,
                    {},
                    [],
                )
                if status < 300:
                    receiver.taken[name].append(data | {"id": self.headers["webhook-id"]})
                self.send_response_only(status)
                for header in (headers | ({} if status == 204 else {"connection": "close"})).items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.writelines(chunks)

        class Listener(ThreadingHTTPServer):
            request_queue_size = 256

            def handle_error(self, *_):
                """Workers are killed in the middle of requests."""

        server = Listener(("127.0.0.1", 0), Handler)
        receiver.port = server.server_port
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def target(self, name):
        return f"kind = 'http'\nurl = 'http://127.0.0.1:{self.port}/{name}'\nallow_private = true\nsecrets.env = 'CONNECTOR_HOOK_SECRET'\n"

    def read(self, name):
        return list(self.taken[name])


class Broker(Server):
    """`bodies` returns the messages that a connector has written, as bytes."""

    def read(self, name):
        return list(map(json.loads, self.bodies(name)))


class Kafka(Broker):
    def prepare(self):
        jars, self.address, other = Path(sys.prefix, "kafka"), f"127.0.0.1:{self.port}", f"127.0.0.1:{free_port()}"
        if not (jars / "ready").exists():
            pom = shutil.copy(Path(__file__).with_name("pom.xml"), self.directory)
            subprocess.run(
                ["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], check=True
            )
            (jars / "ready").touch()
        properties = self.directory / "server.properties"
        properties.write_text(f"""
            process.roles=broker,controller
            node.id=1
            controller.quorum.voters=1@{other}
            listeners=PLAINTEXT://{self.address},CONTROLLER://{other}
            controller.listener.names=CONTROLLER
            log.dirs={self.directory}/data
            offsets.topic.replication.factor=1
            offsets.topic.num.partitions=1
            transaction.state.log.replication.factor=1
            transaction.state.log.num.partitions=1
            transaction.state.log.min.isr=1""")
        java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*"]
        subprocess.run(
            [*java, "kafka.tools.StorageTool", "format", "-t", "annals", "-c", properties],
            check=True,
            capture_output=True,
        )
        self.settings = {"bootstrap.servers": self.address, "log_level": 0}
        return [*java, "kafka.Kafka", properties]

    def target(self, name, config=None):
        admin = AdminClient(self.settings)
        admin.create_topics([NewTopic(name, 3, config=config or {})])[name].result()
        until("the topic is known", lambda: name in admin.list_topics().topics)
        return f"kind = 'kafka'\nbrokers = ['{self.address}']\ntopic = '{name}'\n"

    def records(self, name):
        consumer = Consumer(
            self.settings | {"group.id": "test", "enable.partition.eof": True, "enable.auto.commit": False}
        )
        consumer.assign([TopicPartition(name, partition, OFFSET_BEGINNING) for partition in range(3)])
        records, ended = [], set()
        while len(ended) < 3:
            record = consumer.poll(PATIENCE)
            if not record.error():
                records.append(record)
            elif record.error().code() == KafkaError._PARTITION_EOF:
                ended.add(record.partition())
        consumer.close()
        return records

    def bodies(self, name):
        return [record.value() for record in self.records(name)]


class Nats(Broker):
    def prepare(self):
        self.url = f"nats://127.0.0.1:{self.port}"
        return ["/usr/sbin/nats-server", "-a", "127.0.0.1", "-p", str(self.port), "-js", "-sd", self.directory]

    def call(self, work):
        async def connected():
            async with await nats.connect(self.url) as connection:
                return await work(connection.jetstream(timeout=PATIENCE))

        return asyncio.run(connected())

    def target(self, name):
        self.call(lambda js: js.add_stream(name=name, subjects=[f"{name}.>"]))
        return f"kind = 'nats'\nurl = '{self.url}'\nstream = '{name}'\nsubject = '\"{name}.\" + .type'"

    def bodies(self, name):
        async def messages(js):
            count, found = (await js.stream_info(name)).state.messages, []
            subscription = await js.subscribe(f"{name}.>", ordered_consumer=True)
            while len(found) < count:
                found.append((await subscription.next_msg(PATIENCE)).data)
            return found

        return self.call(messages)


class Rabbitmq(Broker):
    exactly_once = False

    def __init__(self, message_bytes_max=1_000_000):
        self.message_bytes_max = message_bytes_max
        super().__init__()

    def prepare(self):
        own = {
            "NODENAME": f"test{self.port}@localhost",
            "NODE_IP_ADDRESS": "127.0.0.1",
            "NODE_PORT": self.port,
            "DIST_PORT": free_port(),
        }
        own |= {name: self.directory / name for name in ("MNESIA_BASE", "LOG_BASE", "PID_FILE", "ENABLED_PLUGINS_FILE")}
        self.variables = {f"RABBITMQ_{name}": str(value) for name, value in own.items()} | {"HOME": str(self.directory)}
        self.variables["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] = f"-rabbit max_message_size {self.message_bytes_max}"
        self.url, self.taken = f"amqp://127.0.0.1:{self.port}/%2f", defaultdict(list)
        return ["/usr/lib/rabbitmq/bin/rabbitmq-server"]

    def target(self, name):
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            channel.exchange_declare(name, "topic", durable=True)
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
            channel.queue_bind(name, name, "*")
        return f"kind = 'rabbitmq'\nurl = '{self.url}'\nexchange = '{name}'\n"

    def bodies(self, name):
        """Consumes the queue, up to a mark that is put behind all else."""
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            channel.basic_publish("", name, b"")
            for method, _, body in channel.consume(name):
                if not body or method.delivery_tag % 500 == 0:
                    channel.basic_ack(method.delivery_tag, multiple=True)
                if not body:
                    return self.taken[name]
                self.taken[name].append(body)
