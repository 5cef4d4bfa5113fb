#!/usr/bin/env python3
"""Runs the containers of Compose and Kubernetes as processes.

tests/release/manifests.py PROGRAM

It uses Redis port, console and backup of both, with the secret and without TLS. Each open cluster
then gets TLS by the steps of docs/guides/containers.md. The pods of Kubernetes also get empty volumes
under load, and are restored while their gateway runs on.

Each process has the arguments and variables of its file and of the image. Only places differ: a
container has an address of loopback for its name and for all its ports, and folders for /data and
/certs. Needs PyYAML.
"""

from __future__ import annotations

import http.client
import itertools
import random
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from typing import Any

import yaml

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import Cluster, await_that, running, work_folder

ROOT = Path(__file__).resolve().parents[2]
DOCKERFILE = re.sub(r"(?m)^#.*", "", (ROOT / "Dockerfile").read_text())
IMAGE = dict(re.findall(r"(DYNAMOKV_\w+)=(\S+)", DOCKERFILE))
GUIDE = (ROOT / "docs/guides/containers.md").read_text().replace("\\\n", "")

# The names by which applications reach the gateway.
COMPOSE_NAMES = ["gateway", "localhost"]
SERVICE_NAMES = [
    f"dynamokv-gateway{ending}"
    for ending in ("", ".shop", ".shop.svc", ".shop.svc.cluster.local")
]
VISITS = "/v1/keyspaces/redis/keys/visits"
# The jobs leave access tokens out on purpose, and a restore rightly says so.
NO_TOKENS = "warning: the backup was made without --tokens"


@dataclass
class Container:
    host: str
    arguments: list[str]
    variables: dict[str, str]
    readiness: str = "/readyz"
    mounted: str = ""
    """The name of the secret of Kubernetes that is mounted at /certs."""
    references: dict[str, Any] = field(default_factory=dict)
    """The `secretKeyRef` of each variable that has one. A pod looks it up at each start."""
    health_check: list[str] = field(default_factory=list)


def compose(dotenv: dict[str, str]) -> Iterator[Container]:
    """`dotenv` has the lines of the file .env."""
    services = yaml.safe_load((ROOT / "docker-compose.yml").read_text())["services"]
    for name, service in services.items():
        arguments = service.get("entrypoint", [])[1:] + service.get("command", [])
        # A variable without a value takes that of .env, and else stays unset.
        variables = {
            key: dotenv[key] if text is None else interpolated(text, dotenv)
            for key, text in service["environment"].items()
            if text is not None or key in dotenv
        }
        check = service.get("healthcheck", {}).get("test", [])[2:]
        yield Container(name, arguments or ["serve"], variables, health_check=check)


def interpolated(text: str, dotenv: dict[str, str]) -> str:
    return re.sub(r"\$\{(\w+):-(.*?)\}", lambda it: dotenv.get(it[1]) or it[2], text)


def pod(name: str, host: str, spec: Any) -> Iterator[Container]:
    assert spec["enableServiceLinks"] is False, f"{name} gets the variables of services"
    fields = {"metadata.name": name, "metadata.namespace": "shop"}
    for container in spec.get("initContainers", []) + spec["containers"]:
        # What the secret of the backup would have.
        variables = {"PLACE": "/data"} if "envFrom" in container else {}
        references = {}
        for each in container.get("env", []):
            source = each.get("valueFrom", {})
            if "secretKeyRef" in source:
                references[each["name"]] = source["secretKeyRef"]
            else:
                text = each.get("value") or fields[source["fieldRef"]["fieldPath"]]
                variables[each["name"]] = expanded(text, variables)
        arguments = [expanded(word, variables) for word in container["args"]]
        probe = container.get("readinessProbe")
        readiness = probe["httpGet"]["path"] if probe else ""
        mounted = spec["volumes"][0]["secret"]["secretName"]
        yield Container(host, arguments, variables, readiness, mounted, references)


def expanded(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], text)


def kubernetes() -> Iterator[Container]:
    names = "dynamokv", "backup", "restore"
    files = [ROOT / f"deploy/kubernetes/{name}.yaml" for name in names]
    documents = (
        each for file in files for each in yaml.safe_load_all(file.read_text())
    )
    specs = {each["kind"]: each["spec"] for each in documents}
    for number in range(specs["StatefulSet"]["replicas"]):
        name = f"dynamokv-{number}"
        yield from pod(name, name, specs["StatefulSet"]["template"]["spec"])
    yield from pod("gateway", "gateway", specs["Deployment"]["template"]["spec"])
    job = specs["CronJob"]["jobTemplate"]["spec"]
    yield from pod("backup", "backup", job["template"]["spec"])
    # The same host gives it the folder of the backups.
    yield from pod("restore", "backup", specs["Job"]["template"]["spec"])


@dataclass
class Caller:
    """An application. Without `ca` it uses plain text."""

    ca: str = ""
    token: str = ""

    def open(self, address: str, port: int, host: str) -> socket.socket:
        plain = socket.create_connection((address, port), timeout=20)
        if not self.ca:
            return plain
        context = ssl.create_default_context(cadata=self.ca)
        return context.wrap_socket(plain, server_hostname=host)

    def connect(
        self, address: str, port: int, host: str
    ) -> closing[http.client.HTTPConnection]:
        connection = http.client.HTTPConnection(host, port)
        # Only the platform could resolve the host, so never connect by that name.
        connection.auto_open = False
        connection.sock = self.open(address, port, host)
        return closing(connection)

    def headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def status(self, address: str, port: int, path: str, host: str) -> int:
        headers = self.headers() | {"x-dynamokv-console": "page"}
        try:
            with self.connect(address, port, host) as connection:
                connection.request("GET", path, headers=headers)
                return connection.getresponse().status
        except ConnectionError:
            return 0

    def redis(self, address: str, host: str, command: str) -> bytes:
        """Returns the first line of the reply."""
        with self.open(address, 6379, host) as port, port.makefile("rb") as replies:
            if self.token:
                port.sendall(f"AUTH {self.token}\r\n".encode())
                assert (reply := replies.readline()) == b"+OK\r\n", reply
            port.sendall(f"{command}\r\n".encode())
            return replies.readline().strip()


@dataclass
class Operator(Cluster):
    """The command line outside the containers."""

    secret: str = ""

    def command(self, line: str) -> list[str]:
        variables = [f"DYNAMOKV_SECRET={self.secret}"] if self.secret else []
        return ["env", *variables, *super().command(line)]


def new_secret(program: str) -> str:
    """Returns the output with the end of its line, which `kubectl create secret` keeps."""
    return subprocess.check_output([program, "secret", "create"], text=True)


class Platform:
    """Starts and stops containers, and trusts their probes."""

    def __init__(
        self,
        program: str,
        containers: list[Container],
        names: list[str],
        work: Path,
        stack: ExitStack,
    ) -> None:
        network = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}"
        self.address = {
            each.host: f"{network}.{at}" for at, each in enumerate(containers, 1)
        }
        self.define(containers)
        self.names = names
        self.secrets: dict[tuple[str, str], str] = {}
        self.application = Caller()
        self.work = work
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        addresses = [f"{self.address[each.host]}:7070" for each in self.nodes]
        self.cluster = Operator(program, work, stack, addresses, [])

    def define(self, containers: list[Container]) -> None:
        self.nodes = [each for each in containers if each.arguments[0] == "serve"]
        (self.gateway,) = (
            each for each in containers if each.arguments[0] == "gateway"
        )
        self.jobs = [each for each in containers if each.arguments[0] == "backup"]

    def create_secret(self) -> str:
        """Does what each `kubectl create secret` of the guide does."""
        pattern = r"kubectl create secret generic (\S+) --from-file=(\w+)=/dev/stdin"
        (place,) = set(re.findall(pattern, GUIDE))
        self.secrets[place] = new_secret(self.cluster.program)
        return self.secrets[place]

    def variables(self, container: Container) -> list[str]:
        variables = IMAGE | container.variables
        for name, source in container.references.items():
            if secret := self.secrets.get((source["name"], source["key"])):
                variables[name] = secret
            else:
                assert source.get("optional"), f"{container.host} waits for {source}"
        return [f"{name}={text}" for name, text in variables.items()]

    def command(
        self, container: Container, arguments: list[str], wildcard: str = ""
    ) -> list[str]:
        """`wildcard` takes the place of 0.0.0.0, which is otherwise the container's address."""
        own = self.address[container.host]
        hosts = self.address | {"0.0.0.0": wildcard or own, "127.0.0.1": own}
        folders = {"/data": container.host, "/certs": container.mounted}

        def placed(word: str) -> str:
            word = re.sub(
                "/data|/certs", lambda it: f"{self.work}/{folders[it[0]]}", word
            )
            # The headless service stands for all its pods.
            pods = ",".join(f"{each.host}.dynamokv:7070" for each in self.nodes)
            word = word.replace("=dynamokv.shop.svc:7070", f"={pods}")

            name = r"(?:([\w-]+)\.dynamokv(?:\.shop\.svc)?|([\w.]+))(?=:\d+)"
            return re.sub(name, lambda found: hosts[found[1] or found[2]], word)

        words = map(placed, self.variables(container)), map(placed, arguments)
        return ["env", "-i", *words[0], self.cluster.program, *words[1]]

    def execute(self, container: Container, arguments: list[str]) -> str:
        command = self.command(container, arguments)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        warns = "warning" in done.stderr.replace(NO_TOKENS, "")
        assert done.returncode == 0 and not warns, done.stderr
        return done.stdout

    def start(self, container: Container) -> None:
        command = self.command(container, container.arguments)
        process = running(command, self.work / f"{container.host}.log")
        self.processes[container.host] = self.cluster.stack.enter_context(process)

    def stop(self, container: Container, how: signal.Signals = signal.SIGTERM) -> None:
        process = self.processes[container.host]
        assert process.poll() is None, f"{container.host} has ended by itself"
        process.send_signal(how)
        process.wait(timeout=60)

    def await_ready(self, container: Container) -> None:
        address = self.address[container.host]
        await_that(
            f"{container.host} passes {container.readiness}",
            lambda: Caller().status(address, 9100, container.readiness, address) == 200,
        )
        if container.health_check:
            # In a container, the default node of the command line is the container itself.
            own = ["--node", "127.0.0.1:7070"]
            self.execute(container, container.health_check + own)

    def start_nodes(self) -> None:
        for each in self.nodes:
            self.start(each)
        self.cluster.nodes = [self.processes[each.host] for each in self.nodes]
        await_that("the nodes are members", self.cluster.is_formed)
        for each in self.nodes:
            self.await_ready(each)

    def start_all(self) -> None:
        self.start(self.gateway)
        self.start_nodes()
        self.await_ready(self.gateway)

    def roll_out(self, containers: Iterable[Container]) -> None:
        for each in containers:
            self.stop(each)
            self.start(each)
            self.await_ready(each)

    def lose_nodes(self) -> None:
        for node in self.nodes:
            self.stop(node, signal.SIGKILL)
            shutil.rmtree(self.work / node.host)

    def run_jobs(self, *verbs: str) -> None:
        for job in (each for each in self.jobs if each.arguments[1] in verbs):
            self.execute(job, job.arguments)

    def admit_application(self, ca: str = "") -> None:
        """Makes what an application needs, by the guide's commands in the first container."""
        first = self.nodes[0]
        token = self.execute(first, ["token", "create", "app", "--role", "write"])
        ca = ca or self.execute(first, ["secret", "ca"])
        self.application = Caller(ca, token.strip())

    def status(self, caller: Caller, path: str, host: str = "") -> int:
        gateway = self.address[self.gateway.host]
        return caller.status(gateway, 8080, path, host or self.names[0])

    def connect(self) -> closing[http.client.HTTPConnection]:
        gateway = self.address[self.gateway.host]
        return self.application.connect(gateway, 8080, self.names[0])


def check_refusal(platform: Platform) -> None:
    """Checks that no container starts before it has the secret."""
    for each in [*platform.nodes, platform.gateway]:
        # Loopback needs no secret. This address is for documentation, so no port can open.
        command = platform.command(each, each.arguments, wildcard="203.0.113.1")
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=60
        )
        assert done.returncode == 2 and "without a credential" in done.stderr, (
            done.stderr
        )


def check_ports_and_backup(platform: Platform) -> None:
    gateway = platform.address[platform.gateway.host]
    first = platform.address[platform.nodes[0].host]
    application = platform.application
    await_that(
        "the gateway admits the application",
        lambda: platform.status(application, "/v1/keyspaces/default/keys/none") == 404,
    )
    reply = application.redis(gateway, platform.names[0], "INCR visits")
    assert reply == b":1", reply
    for name in platform.names:
        assert platform.status(application, VISITS, name) == 200, name

    assert application.status(first, 7080, "/api/cluster", "localhost") == 200
    if application.ca:
        assert (
            Caller(application.ca).status(first, 7080, "/api/cluster", "localhost")
            == 401
        )
        check_closed(platform)
    else:
        assert application.status(first, 7080, "/api/cluster", "other.example") >= 400
        assert platform.status(application, VISITS, "other.example") >= 400

    platform.run_jobs("create", "prune")
    cluster = platform.cluster
    cluster.run(
        f"backup restore --from {platform.work}/backup --keyspaces redis=copy --yes"
    )
    assert cluster.run("get visits -k copy").strip() == b"1"


def check_closed(platform: Platform) -> None:
    """Checks that the gateway serves the application, and that nothing serves a stranger."""
    application = platform.application
    await_that(
        "the gateway admits the application",
        lambda: platform.status(application, VISITS) == 200,
    )

    stranger = Caller(application.ca)
    assert platform.status(stranger, VISITS) == 401
    assert platform.status(Caller(), VISITS) not in (200, 404)
    gateway = platform.address[platform.gateway.host]
    reply = stranger.redis(gateway, platform.names[0], "GET visits")
    assert reply.startswith(b"-NOAUTH"), reply

    cluster = platform.cluster
    plain = Cluster(
        cluster.program, cluster.folder, cluster.stack, cluster.addresses, []
    )
    for address in cluster.addresses:
        assert not plain.answers(address), f"{address} needs no credential"


@dataclass
class Writer:
    """Writes new keys through the gateway, each with its name as its value, and never retries."""

    platform: Platform
    keyspace: str
    acknowledged: list[str] = field(default_factory=list)
    failed: int = 0

    def write_until(self, done: Event) -> None:
        headers = self.platform.application.headers()
        with self.platform.connect() as connection:
            for number in itertools.count():
                key = f"key-{number}"
                path = f"{self.path(key)}?replace=true"
                connection.request("PUT", path, key, headers)
                response = connection.getresponse()
                response.read()
                if response.status < 300:
                    self.acknowledged.append(key)
                else:
                    self.failed += 1
                if done.wait(0.01):
                    return

    def lost(self) -> Iterator[str]:
        headers = self.platform.application.headers()
        with self.platform.connect() as connection:
            for key in self.acknowledged:
                connection.request("GET", self.path(key), headers=headers)
                response = connection.getresponse()
                if response.read() != key.encode():
                    yield f"{key}: {response.status}"

    def path(self, key: str) -> str:
        return f"/v1/keyspaces/{self.keyspace}/keys/{key}"


@contextmanager
def load(platform: Platform) -> Iterator[list[Writer]]:
    """Writes some hundred keys to a keyspace of each kind, and goes on until the block ends."""
    platform.cluster.run("keyspace create exact --kind linearizable --wait-ms 60000")
    writers = [Writer(platform, keyspace) for keyspace in ("default", "exact")]

    done = Event()
    with ThreadPoolExecutor() as threads:
        loads = [threads.submit(writer.write_until, done) for writer in writers]
        try:
            await_that(
                "keys exist", lambda: all(len(it.acknowledged) > 200 for it in writers)
            )
            yield writers
        finally:
            done.set()
            for each in loads:
                each.result()


def check_nothing_lost(writers: list[Writer]) -> None:
    for writer in writers:
        lost = list(writer.lost())
        print(
            f"kubernetes: keyspace {writer.keyspace}: {len(writer.acknowledged)} writes "
            f"acknowledged, {writer.failed} failed, {len(lost)} lost"
        )
        assert not lost, lost[:10]


def check_empty_volumes(platform: Platform) -> list[Writer]:
    """Gives each pod an empty volume, twice over, as fast as the readiness probe allows."""
    cluster = platform.cluster
    former = {each["node"] for each in cluster.json("members")["members"]}

    seconds = []
    with load(platform) as writers:
        # A drain stops a pod cleanly, and a machine that fails does not.
        for how in signal.SIGTERM, signal.SIGKILL:
            for node in reversed(platform.nodes):
                began = time.monotonic()
                platform.stop(node, how)
                shutil.rmtree(platform.work / node.host)
                platform.start(node)
                platform.await_ready(node)
                seconds.append(time.monotonic() - began)
    print(
        f"kubernetes: {len(seconds)} empty volumes in {sum(seconds):.0f} s, "
        f"each {min(seconds):.1f} to {max(seconds):.1f} s"
    )

    await_that("the ring has five members", cluster.is_formed)
    members = cluster.json("members")["members"]
    in_ring = {each["node"] for each in members if each["in_ring"]}
    assert len(in_ring) == len(platform.nodes) and not in_ring & former, members
    check_nothing_lost(writers)
    return writers


def check_gateway_follows_restore(platform: Platform, writers: list[Writer]) -> None:
    """Loses all nodes, and restores their backup while the gateway runs on."""
    cluster = platform.cluster
    platform.run_jobs("create", "prune")
    before = cluster.run("export -k exact")
    platform.lose_nodes()
    platform.start_nodes()

    # The token is valid in the empty cluster. A gateway takes 2 s to change to another cluster.
    former = platform.application
    platform.admit_application()
    deadline = time.monotonic() + 6
    while time.monotonic() < deadline:
        for caller in former, platform.application:
            status = platform.status(
                caller, writers[0].path(writers[0].acknowledged[0])
            )
            assert status in (401, 503, 504), f"the empty cluster answers: {status}"
        time.sleep(0.1)

    platform.run_jobs("restore")
    assert cluster.run("export -k exact") == before
    check_closed(platform)
    check_nothing_lost(writers)
    print(
        "kubernetes: a running gateway refuses the empty cluster, and follows the restore"
    )


def issue_certificates(platform: Platform) -> None:
    """Stands in for cert-manager, with the roles of certificates.yaml and the gateway's names."""
    certs = platform.work / "authority"
    platform.cluster.run(f"certs create --dir {certs}")
    text = (ROOT / "deploy/kubernetes/certificates.yaml").read_text()
    for spec in (of["spec"] for of in yaml.safe_load_all(text) if "uris" in of["spec"]):
        name = spec["uris"][0].split("/")[2]
        roles = " ".join(f"--role {uri.split('/')[3]}" for uri in spec["uris"])
        names = spec["dnsNames"] if name == "gateway" else []
        hosts = " ".join(f"--host {each}" for each in names)
        platform.cluster.run(f"certs client {name} {roles} {hosts} --dir {certs}")

        secret = platform.work / spec["secretName"]
        secret.mkdir()
        shutil.copy(certs / "ca.crt", secret)
        for ending in "crt", "key":
            shutil.copy(certs / f"{name}.{ending}", secret / f"tls.{ending}")


def set_env(platform: Platform, kind: str, words: str) -> list[Container]:
    """Does what `kubectl set env` does, and returns the pods in the order of their rollout."""
    pods = platform.nodes[::-1] if kind == "statefulset" else [platform.gateway]
    for each, word in itertools.product(pods, words.split()):
        if word.endswith("-"):
            del each.variables[word[:-1]]
        else:
            name, text = word.split("=")
            each.variables[name] = text
    return pods


def start_open(platform: Platform) -> list[Writer]:
    """Starts the pods as the changelog leaves an upgraded cluster, and writes some keys."""
    set_env(platform, "statefulset", "DYNAMOKV_INSECURE=true")
    set_env(platform, "deployment", "DYNAMOKV_GATEWAY_INSECURE=true")
    platform.start_all()
    check_ports_and_backup(platform)
    with load(platform) as writers:
        return writers


def switch_to_tls(platform: Platform, additions: list[str]) -> None:
    """Rolls out each `kubectl set env` of the guide. The first ones get the `additions`."""
    steps = re.findall(r"(?m)^kubectl set env (\w+)/\S+ (.*)", GUIDE)
    for kind, words in steps:
        added = additions.pop(0) if additions else ""
        platform.roll_out(set_env(platform, kind, f"{words} {added}"))


def kubernetes_with_secret(platform: Platform) -> None:
    check_refusal(platform)
    platform.cluster.secret = platform.create_secret()
    platform.start_all()
    platform.admit_application()
    check_ports_and_backup(platform)
    print("kubernetes: Redis port, console and backup work with the secret")
    check_gateway_follows_restore(platform, check_empty_volumes(platform))


def kubernetes_switch_to_secret(platform: Platform) -> None:
    writers = start_open(platform)
    platform.cluster.secret = platform.create_secret()
    switch_to_tls(platform, [])
    platform.admit_application()
    check_closed(platform)
    check_nothing_lost(writers)
    platform.run_jobs("create", "prune")
    print("kubernetes: an open cluster works, and switches to the secret")


def kubernetes_switch_to_certificates(platform: Platform) -> None:
    writers = start_open(platform)
    issue_certificates(platform)
    switch_to_tls(platform, re.findall(r"`(DYNAMOKV_\w*TLS_CERT=\S+)`", GUIDE))
    platform.admit_application((platform.work / "authority/ca.crt").read_text())
    check_closed(platform)
    check_nothing_lost(writers)

    cluster = platform.cluster
    cluster.certificate = platform.work / "dynamokv-admin/tls.crt"
    for job in platform.jobs:
        job.variables["DYNAMOKV_TLS_CERT"] = "/certs/tls.crt"
    platform.run_jobs("create", "prune")
    before = cluster.run("export -k exact")

    platform.stop(platform.gateway, signal.SIGKILL)
    platform.lose_nodes()
    platform.start_all()
    platform.run_jobs("restore")
    assert cluster.run("export -k exact") == before
    print("kubernetes: the switch to certificates, a backup and its restore work")


def compose_with_secret(platform: Platform) -> None:
    check_refusal(platform)
    secret = platform.cluster.secret = new_secret(platform.cluster.program).strip()
    platform.define(list(compose({"DYNAMOKV_SECRET": secret})))
    platform.start_all()
    platform.admit_application()
    check_ports_and_backup(platform)
    print("compose: Redis port, console and backup work with the secret")


def compose_switch_to_secret(platform: Platform) -> None:
    platform.define(list(compose({"DYNAMOKV_INSECURE": "true"})))
    platform.start_all()
    check_ports_and_backup(platform)

    secret = platform.cluster.secret = new_secret(platform.cluster.program).strip()
    for modes in (
        {"DYNAMOKV_TLS_NODES": "optional", "DYNAMOKV_TLS_CLIENTS": "optional"},
        {"DYNAMOKV_TLS_NODES": "required", "DYNAMOKV_TLS_CLIENTS": "optional"},
        {},
    ):
        platform.define(list(compose({"DYNAMOKV_SECRET": secret} | modes)))
        platform.roll_out([*platform.nodes, platform.gateway])
    platform.admit_application()
    check_closed(platform)
    print("compose: an open cluster works, and switches to the secret")


def check_certificates() -> None:
    """Checks that the certificates have the names by which callers reach the services."""
    text = (ROOT / "deploy/kubernetes/certificates.yaml").read_text()
    specs = {of["metadata"]["name"]: of["spec"] for of in yaml.safe_load_all(text)}
    assert specs["dynamokv-ca"]["privateKey"]["rotationPolicy"] == "Never"

    text = (ROOT / "deploy/kubernetes/dynamokv.yaml").read_text()
    for service in (of for of in yaml.safe_load_all(text) if of["kind"] == "Service"):
        name = service["metadata"]["name"]
        role = service["spec"]["selector"]["role"]
        wanted = {"localhost", name, f"{name}.default.svc"}
        missing = wanted - set(specs[f"dynamokv-{role}"]["dnsNames"])
        assert not missing, f"the certificate of a {role} lacks {missing}"


def run(
    check: Callable[[Platform], None], containers: Iterator[Container], names: list[str]
) -> None:
    with work_folder() as work, ExitStack() as stack:
        check(Platform(sys.argv[1], list(containers), names, work, stack))


def main() -> None:
    check_certificates()
    for check in compose_with_secret, compose_switch_to_secret:
        run(check, compose({}), COMPOSE_NAMES)
    for check in (
        kubernetes_with_secret,
        kubernetes_switch_to_secret,
        kubernetes_switch_to_certificates,
    ):
        run(check, kubernetes(), SERVICE_NAMES)


if __name__ == "__main__":
    main()
