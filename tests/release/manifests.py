#!/usr/bin/env python3
"""Runs the containers of Compose and Kubernetes as processes, and uses Redis port, console and backup.

tests/release/manifests.py PROGRAM

Each process has the arguments and variables of its file and of the image. Only places differ: a
container has an address of loopback for its name and for all its ports, and a folder for /data.
Needs PyYAML.
"""

from __future__ import annotations

import http.client
import random
import re
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import Cluster, await_that, running

ROOT = Path(__file__).resolve().parents[2]
IMAGE = dict(re.findall(r"(DYNAMOKV_\w+)=(\S+)", (ROOT / "Dockerfile").read_text()))


@dataclass
class Container:
    host: str
    arguments: list[str]
    variables: dict[str, str]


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
        yield Container(host, arguments, variables)


def expanded(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], text)


def kubernetes() -> Iterator[Container]:
    files = [ROOT / f"deploy/kubernetes/{name}.yaml" for name in ("dynamokv", "backup")]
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


def status(address: str, port: int, path: str, host: str) -> int:
    connection = http.client.HTTPConnection(address, port, timeout=20)
    try:
        headers = {"Host": f"{host}:{port}", "x-dynamokv-console": "page"}
        connection.request("GET", path, headers=headers)
        return connection.getresponse().status
    except ConnectionRefusedError:
        return 0
    finally:
        connection.close()


def check(program: str, containers: list[Container], work: Path) -> None:
    network = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}"
    address = {each.host: f"{network}.{at}" for at, each in enumerate(containers, 1)}

    def command(container: Container) -> list[str]:
        own = address[container.host]
        hosts = address | {"0.0.0.0": own, "127.0.0.1": own}

        def placed(word: str) -> str:
            word = word.replace("/data", str(work / container.host))
            name = r"(?:([\w-]+)\.dynamokv(?:\.shop\.svc)?|([\w.]+))(?=:\d+)"
            return re.sub(name, lambda found: hosts[found[1] or found[2]], word)

        variables = [f"{k}={v}" for k, v in (IMAGE | container.variables).items()]
        words = map(placed, variables), map(placed, container.arguments)
        return ["env", "-i", *words[0], program, *words[1]]

    with ExitStack() as stack:
        cluster = Cluster(program, work, stack, [], [])
        for each in containers:
            if each.arguments[0] != "backup":
                log = work / f"{each.host}.log"
                process = stack.enter_context(running(command(each), log))
            if each.arguments[0] == "serve":
                cluster.addresses.append(f"{address[each.host]}:7070")
                cluster.nodes.append(process)
        await_that("the nodes are members", cluster.is_formed)
        gateway, first = address["gateway"], address[containers[0].host]
        await_that(
            "the gateway is ready",
            lambda: status(gateway, 9100, "/readyz", gateway) == 200,
        )

        with socket.create_connection((gateway, 6379), timeout=20) as redis:
            redis.sendall(b"INCR visits\r\n")
            assert (reply := redis.recv(1024)) == b":1\r\n", reply
        assert (
            status(gateway, 8080, "/v1/keyspaces/redis/keys/visits", "gateway") == 200
        )
        assert status(first, 7080, "/api/cluster", "localhost") == 200
        assert status(first, 7080, "/api/cluster", "other.example") >= 400

        for each in containers:
            if each.arguments[0] == "backup":
                subprocess.run(command(each), check=True, stdout=subprocess.DEVNULL)
        cluster.run(f"backup restore --from {work}/backup --keyspaces redis=copy --yes")
        assert cluster.run("get visits -k copy").strip() == b"1"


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
        with tempfile.TemporaryDirectory() as work:
            check(sys.argv[1], list(containers()), Path(work))
        print(f"{containers.__name__}: Redis port, console and backup work")


if __name__ == "__main__":
    main()
