#!/usr/bin/env python3
"""Runs the containers of Compose and Kubernetes as processes.

tests/release/manifests.py PROGRAM

It uses Redis port, console and backup of both. The pods of Kubernetes then get empty volumes under
load, and TLS by the steps of docs/guides/containers.md.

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
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from typing import Any

import yaml

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import Cluster, await_that, running, work_folder

ROOT = Path(__file__).resolve().parents[2]
IMAGE = dict(re.findall(r"(DYNAMOKV_\w+)=(\S+)", (ROOT / "Dockerfile").read_text()))


@dataclass
class Container:
    host: str
    arguments: list[str]
    variables: dict[str, str]
    readiness: str = "/readyz"
    secret: str = ""
    """The name of the secret that is mounted at /certs."""


def compose() -> Iterator[Container]:
    services = yaml.safe_load((ROOT / "docker-compose.yml").read_text())["services"]
    for name, service in services.items():
        arguments = service.get("entrypoint", [])[1:] + service.get("command", [])
        yield Container(name, arguments or ["serve"], service["environment"])


def pod(name: str, host: str, spec: Any) -> Iterator[Container]:
    assert spec["enableServiceLinks"] is False, f"{name} gets the variables of services"
    fields = {"metadata.name": name, "metadata.namespace": "shop"}
    for container in spec.get("initContainers", []) + spec["containers"]:
        # What the secret of the backup would have.
        variables = {"PLACE": "/data"} if "envFrom" in container else {}
        for each in container.get("env", []):
            text = (
                each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            )
            variables[each["name"]] = expanded(text, variables)
        arguments = [expanded(word, variables) for word in container["args"]]
        probe = container.get("readinessProbe")
        readiness = probe["httpGet"]["path"] if probe else ""
        secret = spec["volumes"][0]["secret"]["secretName"]
        yield Container(host, arguments, variables, readiness, secret)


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


def status(address: str, port: int, path: str, host: str) -> int:
    connection = http.client.HTTPConnection(address, port, timeout=20)
    try:
        headers = {"Host": f"{host}:{port}", "x-dynamokv-console": "page"}
        connection.request("GET", path, headers=headers)
        return connection.getresponse().status
    except ConnectionError:
        return 0
    finally:
        connection.close()


class Platform:
    """Starts and stops containers, and trusts their probes."""

    def __init__(
        self, program: str, containers: list[Container], work: Path, stack: ExitStack
    ) -> None:
        network = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}"
        self.address = {
            each.host: f"{network}.{at}" for at, each in enumerate(containers, 1)
        }
        self.nodes = [each for each in containers if each.arguments[0] == "serve"]
        (self.gateway,) = (
            each for each in containers if each.arguments[0] == "gateway"
        )
        self.jobs = [each for each in containers if each.arguments[0] == "backup"]
        self.work = work
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        addresses = [f"{self.address[each.host]}:7070" for each in self.nodes]
        self.cluster = Cluster(program, work, stack, addresses, [])

    def command(self, container: Container) -> list[str]:
        own = self.address[container.host]
        hosts = self.address | {"0.0.0.0": own, "127.0.0.1": own}
        folders = {"/data": container.host, "/certs": container.secret}

        def placed(word: str) -> str:
            word = re.sub(
                "/data|/certs", lambda it: f"{self.work}/{folders[it[0]]}", word
            )
            name = r"(?:([\w-]+)\.dynamokv(?:\.shop\.svc)?|([\w.]+))(?=:\d+)"
            return re.sub(name, lambda found: hosts[found[1] or found[2]], word)

        variables = [f"{k}={v}" for k, v in (IMAGE | container.variables).items()]
        words = map(placed, variables), map(placed, container.arguments)
        return ["env", "-i", *words[0], self.cluster.program, *words[1]]

    def start(self, container: Container) -> None:
        process = running(self.command(container), self.work / f"{container.host}.log")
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
            lambda: status(address, 9100, container.readiness, address) == 200,
        )

    def start_all(self) -> None:
        for each in [*self.nodes, self.gateway]:
            self.start(each)
        self.cluster.nodes = [self.processes[each.host] for each in self.nodes]
        await_that("the nodes are members", self.cluster.is_formed)
        for each in [*self.nodes, self.gateway]:
            self.await_ready(each)

    def run_jobs(self, *verbs: str) -> None:
        for job in (each for each in self.jobs if each.arguments[1] in verbs):
            done = subprocess.run(
                self.command(job), capture_output=True, text=True, check=False
            )
            assert done.returncode == 0 and "warning" not in done.stderr, done.stderr

    def connect(self) -> closing[http.client.HTTPConnection]:
        gateway = self.address[self.gateway.host]
        return closing(http.client.HTTPConnection(gateway, 8080, timeout=20))


def check_ports_and_backup(platform: Platform) -> None:
    gateway = platform.address[platform.gateway.host]
    first = platform.address[platform.nodes[0].host]
    with socket.create_connection((gateway, 6379), timeout=20) as redis:
        redis.sendall(b"INCR visits\r\n")
        assert (reply := redis.recv(1024)) == b":1\r\n", reply
    assert status(gateway, 8080, "/v1/keyspaces/redis/keys/visits", "gateway") == 200
    assert status(first, 7080, "/api/cluster", "localhost") == 200
    assert status(first, 7080, "/api/cluster", "other.example") >= 400

    platform.run_jobs("create", "prune")
    cluster = platform.cluster
    cluster.run(
        f"backup restore --from {platform.work}/backup --keyspaces redis=copy --yes"
    )
    assert cluster.run("get visits -k copy").strip() == b"1"


@dataclass
class Writer:
    """Writes new keys through the gateway, each with its name as its value, and never retries."""

    platform: Platform
    keyspace: str
    acknowledged: list[str] = field(default_factory=list)
    failed: int = 0

    def write_until(self, done: Event) -> None:
        with self.platform.connect() as connection:
            for number in itertools.count():
                key = f"key-{number}"
                connection.request("PUT", f"{self.path(key)}?replace=true", key)
                response = connection.getresponse()
                response.read()
                if response.status < 300:
                    self.acknowledged.append(key)
                else:
                    self.failed += 1
                if done.wait(0.01):
                    return

    def lost(self) -> Iterator[str]:
        with self.platform.connect() as connection:
            for key in self.acknowledged:
                connection.request("GET", self.path(key))
                response = connection.getresponse()
                if response.read() != key.encode():
                    yield f"{key}: {response.status}"

    def path(self, key: str) -> str:
        return f"/v1/keyspaces/{self.keyspace}/keys/{key}"


def check_empty_volumes(platform: Platform) -> None:
    """Gives each pod an empty volume, twice over, as fast as the readiness probe allows."""
    cluster = platform.cluster
    cluster.run("keyspace create exact --kind linearizable --wait-ms 60000")
    writers = [Writer(platform, keyspace) for keyspace in ("default", "exact")]
    former = {each["node"] for each in cluster.json("members")["members"]}

    done = Event()
    seconds = []
    with ThreadPoolExecutor() as threads:
        loads = [threads.submit(writer.write_until, done) for writer in writers]
        try:
            await_that(
                "keys exist", lambda: all(len(it.acknowledged) > 200 for it in writers)
            )
            # A drain stops a pod cleanly, and a machine that fails does not.
            for how in signal.SIGTERM, signal.SIGKILL:
                for node in reversed(platform.nodes):
                    began = time.monotonic()
                    platform.stop(node, how)
                    shutil.rmtree(platform.work / node.host)
                    platform.start(node)
                    platform.await_ready(node)
                    seconds.append(time.monotonic() - began)
        finally:
            done.set()
        for load in loads:
            load.result()
    print(
        f"kubernetes: {len(seconds)} empty volumes in {sum(seconds):.0f} s, "
        f"each {min(seconds):.1f} to {max(seconds):.1f} s"
    )

    await_that("the ring has five members", cluster.is_formed)
    members = cluster.json("members")["members"]
    in_ring = {each["node"] for each in members if each["in_ring"]}
    assert len(in_ring) == len(platform.nodes) and not in_ring & former, members
    for writer in writers:
        lost = list(writer.lost())
        print(
            f"kubernetes: keyspace {writer.keyspace}: {len(writer.acknowledged)} writes "
            f"acknowledged, {writer.failed} failed, {len(lost)} lost"
        )
        assert not lost, lost[:10]


def issue_secrets(platform: Platform) -> None:
    """Stands in for cert-manager, with the roles of certificates.yaml."""
    certs = platform.work / "authority"
    platform.cluster.run(f"certs create --dir {certs}")
    text = (ROOT / "deploy/kubernetes/certificates.yaml").read_text()
    for spec in (of["spec"] for of in yaml.safe_load_all(text) if "uris" in of["spec"]):
        name = spec["uris"][0].split("/")[2]
        roles = " ".join(f"--role {uri.split('/')[3]}" for uri in spec["uris"])
        platform.cluster.run(f"certs client {name} {roles} --dir {certs}")

        secret = platform.work / spec["secretName"]
        secret.mkdir()
        shutil.copy(certs / "ca.crt", secret)
        for ending in "crt", "key":
            shutil.copy(certs / f"{name}.{ending}", secret / f"tls.{ending}")


def check_tls(platform: Platform) -> None:
    """Rolls out each `kubectl set env` of the guide, and restores a backup into a new cluster."""
    issue_secrets(platform)
    guide = (ROOT / "docs/guides/containers.md").read_text().replace("\\\n", "")
    for kind, words in re.findall(r"(?m)^kubectl set env (\w+)/\S+ (.*)", guide):
        for each in (
            reversed(platform.nodes) if kind == "statefulset" else [platform.gateway]
        ):
            for word in words.split():
                if word.endswith("-"):
                    del each.variables[word[:-1]]
                else:
                    each.variables.update([word.split("=")])
            platform.stop(each)
            platform.start(each)
            platform.await_ready(each)

    cluster = platform.cluster
    assert not cluster.answers(cluster.addresses[0]), "a client needs no certificate"
    cluster.certificate = platform.work / "dynamokv-admin/tls.crt"
    for job in platform.jobs:
        job.variables["DYNAMOKV_TLS_CERT"] = "/certs/tls.crt"
    platform.run_jobs("create", "prune")
    before = cluster.run("export -k exact")

    for each in [*platform.nodes, platform.gateway]:
        platform.stop(each, signal.SIGKILL)
    for node in platform.nodes:
        shutil.rmtree(platform.work / node.host)
    platform.start_all()
    platform.run_jobs("restore")
    assert cluster.run("export -k exact") == before
    print("kubernetes: the switch to TLS, a backup and its restore work")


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


def main() -> None:
    check_certificates()
    for containers in compose, kubernetes:
        with work_folder() as work, ExitStack() as stack:
            platform = Platform(sys.argv[1], list(containers()), work, stack)
            platform.start_all()
            check_ports_and_backup(platform)
            print(f"{containers.__name__}: Redis port, console and backup work")
            if containers is kubernetes:
                check_empty_volumes(platform)
                check_tls(platform)


if __name__ == "__main__":
    main()
