#!/usr/bin/env bash
# Checks the files for containers, Kubernetes, systemd and GitHub without running them, each where its tool can be had.
#
#   tests/release/deploy.sh [PROGRAM]
#
# With a program it also runs the containers of Compose and Kubernetes as processes: tests/release/manifests.py.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/common.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unchecked() { echo "not checked: $1, there is no $2"; }

# has PROGRAM PACKAGE: fetches a missing program from conda-forge.
has() {
    command -v "$1" >/dev/null && return
    micromamba create --yes --quiet --prefix "$work/$2" --channel conda-forge "$2" >/dev/null 2>&1 &&
        PATH=$PATH:$work/$2/bin
}

compose=docker-compose.yml
kubernetes=deploy/kubernetes/dynamokv.yaml
jobs=(deploy/kubernetes/{backup,restore}.yaml)

# What the files set are settings. Compose itself reads the names that stand in ${...}.
# DYNAMOKV_NODES belongs to the command line.
sed 's/\${[^}]*}//g' Dockerfile "$compose" "$kubernetes" deploy/systemd/{dynamokv.service,single.env} | grep -o 'DYNAMOKV_[A-Z][A-Z_]*' | grep -vx DYNAMOKV_NODES | sort -u | while read -r variable; do
    grep -q ": $variable is " tests/compatibility/settings.txt || fail "$variable is no setting"
done
echo "variables: all are settings"

! grep -E '^ +- "[^"]*:[0-9]+"$' "$compose" | grep -v '"127.0.0.1:' || fail "$compose publishes a port beyond this machine"

# An image must run on every processor of its architecture; virtual ones lack many features.
! grep -En 'target-(feature|cpu)|-march=' .cargo/config.toml Cargo.toml Dockerfile Makefile || fail "a build needs features of the processor"

# The health check of the gateway is the command line, which does not read the gateway's variables.
grep -q 'DYNAMOKV_GATEWAY_TLS_CERT: \(.*\), DYNAMOKV_TLS_CERT: \1}' docs/guides/containers.md || fail "the gateway's health check has no certificate"

if command -v docker-compose >/dev/null; then
    docker-compose --file "$compose" config --quiet
    echo "$compose: passed"
elif docker compose version >/dev/null 2>&1; then
    docker compose --file "$compose" config --quiet
    echo "$compose: passed"
else
    unchecked "$compose" docker-compose
fi

# The changes that the guide has users make must reach every image, and the number of nodes only.
if has kubectl kubernetes-client; then
    cp -r deploy/kubernetes "$work/changed"
    sed -i 's/newName: dynamokv/newName: own/; s/count: 5/count: 7/; s/# - backup/- backup/' "$work/changed/kustomization.yaml"
    kubectl kustomize "$work/changed" >"$work/applied.yaml"
    values() { sed -n "s/^[ -]*$1: //p" "$work/applied.yaml" | sort | xargs; }
    expect "own:latest own:latest own:latest own:latest" values image
    expect "2 7" values replicas
    echo "deploy/kubernetes/kustomization.yaml: passed"
else
    unchecked deploy/kubernetes/kustomization.yaml kubectl
fi

# The schemas come with the package.
if python3 -m venv "$work/venv" >/dev/null 2>&1 && "$work/venv/bin/pip" install --quiet kubernetes-validate >/dev/null 2>&1; then
    for version in 1.30 1.35; do
        "$work/venv/bin/kubernetes-validate" --strict --quiet --kubernetes-version "$version" "$kubernetes" "${jobs[@]}"
    done
    echo "$kubernetes ${jobs[*]}: passed"
    # PyYAML comes with it.
    [ $# -eq 0 ] || "$work/venv/bin/python" tests/release/manifests.py "$1"
else
    unchecked "$kubernetes" "kubernetes-validate from PyPI"
fi

if command -v systemd-analyze >/dev/null; then
    # The program need not be installed.
    for unit in deploy/systemd/*.{service,timer}; do
        sed 's,/usr/local/bin/dynamokv,/bin/true,' "$unit" >"$work/${unit##*/}"
    done
    said=$(systemd-analyze verify --man=no "$work"/dynamokv* 2>&1) || fail "$said"
    [ -z "$said" ] || fail "$said"
    echo "deploy/systemd: passed"
else
    unchecked deploy/systemd systemd-analyze
fi

if has actionlint actionlint; then
    actionlint .github/workflows/*.yml
    echo ".github/workflows: passed"
else
    unchecked .github/workflows actionlint
fi
