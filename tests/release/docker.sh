#!/usr/bin/env bash
# Containers, for real: builds the image, starts the cluster of docker-compose.yml, cuts and heals it, takes it down and up again, and grows,
# drains and kills under writes. Checks that every acknowledged write is there, also in a new cluster that is restored from a backup.
#
#   tests/release/docker.sh [BINARY [FILE]]
#
# With a binary of `dynamokv` (as `make verify-all` has) nothing is compiled and no image is pulled: the base is made of this system's own libraries.
# With a file the image is saved there as dynamokv:VERSION, and the test runs on what is loaded from it.
# Without a binary the image is built as its users build it, which pulls two images. A Docker engine that runs is used; else Debian's
# is installed and started for the test alone. Exits with 77 where neither can be had.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/common.sh

binary=${1:-}
file=${2:-}
work=$(mktemp -d)
project=dynamokv-test-$$
daemon=
export DYNAMOKV_IMAGE=$project DYNAMOKV_HTTP_PORT=0 DYNAMOKV_REDIS_PORT=0 DYNAMOKV_CONSOLE_PORT=0 DOCKER_BUILDKIT=1
export BACKUP_FOLDER=$work/backups

as_root() { if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi; }

files=(--file docker-compose.yml)
compose() { docker-compose "${files[@]}" --project-name "$project" "$@"; }
containers() { docker ps --quiet --filter "label=com.docker.compose.project=$project" "$@"; }
container() { containers --filter "label=com.docker.compose.service=$1"; }
# A command of the command line, within the container of the first node.
ask() { docker exec "$first" dynamokv "$@"; }

clean_up() {
    local code=$?
    if [ "$code" -ne 0 ] && [ "$code" -ne 77 ]; then
        for each in $(containers --all 2>/dev/null); do
            echo "-- $each"; docker logs --tail 15 "$each" 2>&1 || true
        done
    fi
    if docker info >/dev/null 2>&1; then
        compose down --volumes --timeout 2 >/dev/null 2>&1 || true
        docker image rm --force "$project" "$project-base" "$project-binaries" >/dev/null 2>&1 || true
    fi
    if [ -n "$daemon" ]; then
        as_root kill "$daemon" 2>/dev/null || true
        while as_root kill -0 "$daemon" 2>/dev/null; do sleep 0.2; done
    fi
    as_root rm -rf "$work"
}
trap clean_up EXIT

# -- The engine

install_tools() {
    command -v dockerd >/dev/null && command -v docker-compose >/dev/null && return
    command -v apt-get >/dev/null || skip "no Docker engine here, and no apt-get to install one"
    say "installing Debian's docker.io and docker-compose"
    as_root apt-get update -qq || skip "packages cannot be had"
    as_root apt-get install -y -qq --no-install-recommends docker.io docker-compose iptables >/dev/null \
        || skip "docker.io cannot be installed"
}

start_engine() {
    export DOCKER_HOST=unix://$work/docker.sock
    # The names of containers that are down would otherwise go to the name server of this machine.
    as_root dockerd --host "$DOCKER_HOST" --data-root "$work/data" --exec-root "$work/exec" --pidfile "$work/pid" \
        --dns 127.0.0.1 --dns-opt timeout:1 --dns-opt attempts:1 >"$work/dockerd.log" 2>&1 &
    local deadline=$((SECONDS + 30))
    until docker info >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -3 "$work/dockerd.log"
            skip "the engine does not start here"
        fi
        sleep 0.3
    done
    daemon=$(as_root cat "$work/pid")
}

if docker info >/dev/null 2>&1 && command -v docker-compose >/dev/null; then
    say "using the engine that runs"
else
    install_tools
    # Debian's client goes with Debian's engine.
    PATH=/usr/bin:/usr/sbin:$PATH
    start_engine
    say "an engine of its own is up"
fi

# -- The image

# What the binary is linked to, the authorities that S3 needs, and licences.
make_base() {
    local root=$work/root
    mkdir -p "$root/etc" "$root/tmp"
    ldd "$1" | grep -o '/[^ ]*' | while read -r library; do
        mkdir -p "$root$(dirname "$library")"
        cp --dereference "$library" "$root$library"
    done
    # Names are looked up through these, which no binary names.
    for library in libnss_dns.so.2 libnss_files.so.2 libresolv.so.2; do
        found=$(ldconfig -p | awk -v name="$library" '$1 == name { path = $NF } END { print path }')
        [ -z "$found" ] || { mkdir -p "$root$(dirname "$found")"; cp --dereference "$found" "$root$found"; }
    done
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
    for each in /etc/ssl/certs/ca-certificates.crt /usr/share/common-licenses /usr/share/doc/{libc6,libstdc++6,ca-certificates}/copyright; do
        [ ! -e "$each" ] || cp --recursive --dereference --parents "$each" "$root"
    done
    # An installed binary has its licences there.
    local doc
    doc=$(dirname "$1")/../share/doc/dynamokv
    [ ! -d "$doc" ] || { mkdir -p "$root/usr/share/doc"; cp --recursive "$doc" "$root/usr/share/doc"; }
    tar -C "$root" --owner=0 --group=0 -c . | docker import - "$project-base" >/dev/null
    mkdir -p "$work/binaries/out/data"
    strip --strip-debug -o "$work/binaries/out/dynamokv" "$1" 2>/dev/null || cp "$1" "$work/binaries/out/dynamokv"
    tar -C "$work/binaries" -c . | docker import - "$project-binaries" >/dev/null
}

# Users' images are compiled within the container: what the sources include, and the compiler's flags, must pass .dockerignore.
check_context() {
    printf 'FROM scratch\nCOPY . /\n' | docker build --quiet --file - --output "$work/context" . >/dev/null
    [ -e "$work/context/.cargo/config.toml" ] || fail ".dockerignore keeps back .cargo"
    local source file
    while IFS=: read -r source file; do
        [ -e "$work/context/$(dirname "$source")/$file" ] || fail ".dockerignore keeps back $file, which $source includes"
    done < <(grep -rEo --include='*.rs' 'include_(str|bytes)!\("[^"]+' src crates/*/src | sed -E 's/include_[a-z]+!\("//')
}

if [ -n "$binary" ]; then
    check_context
    make_base "$binary"
    docker build --quiet --tag "$project" --build-arg BINARIES="$project-binaries" \
        --build-arg BASE_IMAGE="$project-base" . >/dev/null
else
    docker build --tag "$project" .
fi
say "the image has $(docker image inspect --format '{{.Size}}' "$project" | numfmt --to=iec)"

if [ -n "$file" ]; then
    DYNAMOKV_IMAGE=$("$binary" --version | tr ' ' :)
    docker tag "$project" "$DYNAMOKV_IMAGE"
    docker save "$DYNAMOKV_IMAGE" | gzip --no-name >"$file"
    docker image rm "$project" "$DYNAMOKV_IMAGE" >/dev/null
    docker load --input "$file"
fi

# -- The cluster

members() { ask members --output json | grep -c '"in_ring": true'; }
has_members() { [ "$(members)" -eq "$1" ]; }
nothing_moves() { ask ring --output json | grep -q '"open": null'; }

start() {
    compose up --detach --no-build 2>/dev/null
    first=$(container first)
    until_so 90 "$1 members" has_members "$1"
    until_so 60 "no change is open" nothing_moves
}

start 5
until_so 60 "all are healthy" bash -c \
    "[ \$(docker ps --quiet --filter label=com.docker.compose.project=$project --filter health=healthy | wc -l) -ge 5 ]"

# -- Writes, all of which must be there at the end

written=0
# Writes so many keys; an error ends the test, for no fault here may be seen by clients.
write() {
    local until=$((written + $1))
    while [ "$written" -lt "$until" ]; do
        ask put "key-$written" "value-$written" >/dev/null || fail "key-$written was not taken"
        written=$((written + 1))
    done
    say "$written keys are written"
}
agrees() { ask locate "$1" --output json | grep -q '"agreed": true'; }
all_agree() { for ((key = 0; key < written; key++)); do agrees "key-$key" || return 1; done; }
no_hints() { ! ask hints --all --output json | grep -q '"objects": [1-9]'; }
all_there() {
    for ((key = 0; key < written; key++)); do
        [ "$(ask get "key-$key")" = "value-$key" ] || fail "key-$key is not what was written"
    done
    say "all $written keys are there"
}

published() { docker port "$(container "$1")" "$2/tcp"; }
expect :1 redis "$(published gateway 6379)" INCR visits
expect 200 console "$(published first 7080)"
say "the Redis port and the console answer"

write 40
network=${project}_cluster
docker network disconnect "$network" "$(container second)"
say "one node is cut off"
write 40
docker network connect --alias second "$network" "$(container second)"
until_so 90 "all copies are equal again, without a read" all_agree
until_so 60 "nobody holds anything for others" no_hints

compose down --timeout 60 2>/dev/null
[ -z "$(containers --all)" ] || fail "there are containers after 'down'"
say "the cluster is down, and its containers are gone"
start 5
all_there

# As docs/guides/containers.md has it.
cat >"$work/sixth.yml" <<EOF
services:
  sixth:
    extends: {file: $PWD/docker-compose.yml, service: fifth}
    hostname: sixth
    environment: {DYNAMOKV_NAME: sixth}
    volumes: ["sixth:/data"]
volumes:
  sixth: {}
EOF
files+=(--file "$work/sixth.yml")
start 6
write 10

docker exec "$(container fifth)" dynamokv leave --yes >/dev/null
until_so 120 "a member is drained" has_members 5
compose rm --stop --force fifth >/dev/null 2>&1
docker volume rm "${project}_fifth" >/dev/null
write 10

docker kill --signal KILL "$(container third)" >/dev/null
say "one node is killed"
write 20
all_there

port=$(published gateway 8080)
for ((key = 0; key < written; key += 10)); do
    [ "$(curl --silent --fail "http://$port/v1/keyspaces/default/keys/key-$key")" = "value-$key" ] \
        || fail "the gateway does not have key-$key"
done
say "the gateway has them too"

compose run --rm -T backup >/dev/null 2>&1
compose down --volumes --timeout 2 2>/dev/null
start 6
compose run --rm -T backup restore --from /data --yes >/dev/null 2>&1
say "a new cluster is restored from a backup"
all_there
expect :2 redis "$(published gateway 6379)" INCR visits
say "passed"
