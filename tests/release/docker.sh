#!/usr/bin/env bash
# Containers, for real: builds the image, and follows the Docker recipes of docs/guides/containers.md by recipes.py. In between it cuts
# and heals the cluster, takes it down and up again, and kills a node. Checks that every acknowledged write is there, also after a restore.
#
#   tests/release/docker.sh [BINARY [FILE]]
#
# With a binary of `dynamokv` (as `make verify-all` has) nothing is compiled and no image is pulled: the base is made of this system's own libraries.
# With a file the image is saved there as dynamokv:VERSION, and the test runs on what is loaded from it.
# Without a binary the image is built as its users build it, which pulls two images. A Docker engine that runs is used; else Debian's
# is installed and started for the test alone. Where `docker compose` is missing, as on Debian 12, micromamba fetches conda-forge's.
# Exits with 77 where one of them cannot be had.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/common.sh

root=$PWD
binary=${1:-}
file=${2:-}
work=$(mktemp -d)
project=dynamokv-test-$$
daemon=
DYNAMOKV_HTTP_PORT=$(cd tests && python3 -c 'from harness.processes import free_address; print(free_address().split(":")[1])')
export COMPOSE_PROJECT_NAME=$project DYNAMOKV_IMAGE=$project DYNAMOKV_HTTP_PORT DYNAMOKV_REDIS_PORT=0 DYNAMOKV_CONSOLE_PORT=0
export DOCKER_BUILDKIT=1 COMPOSE_ANSI=never
# Compose would prefer these to the file .env.
unset BACKUP_FOLDER COMPOSE_FILE DYNAMOKV_SECRET DYNAMOKV_INSECURE DYNAMOKV_TLS_NODES DYNAMOKV_TLS_CLIENTS

# The recipes write their files here.
mkdir "$work/checkout"
cp docker-compose.yml "$work/checkout"

as_root() { if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi; }

compose() { (cd "$work/checkout" && docker compose --progress quiet "$@"); }
recipe() { (cd "$work/checkout" && "$root/tests/release/recipes.py" "$1") || fail "$1"; say "as in the guide: $1"; }
containers() { docker ps --quiet --filter "label=com.docker.compose.project=$project" "$@"; }
container() { containers --filter "label=com.docker.compose.service=$1"; }
# A command of the command line, within the container of the first node.
ask() { docker exec "$project-first-1" dynamokv "$@"; }

clean_up() {
    local code=$?
    if [ "$code" -ne 0 ] && [ "$code" -ne 77 ]; then
        for each in $(containers --all 2>/dev/null); do
            echo "-- $each"; docker logs --tail 15 "$each" 2>&1 || true
        done
    fi
    if docker info >/dev/null 2>&1; then
        compose down --volumes --remove-orphans --timeout 2 >/dev/null 2>&1 || true
        docker rm --force --volumes "$project" >/dev/null 2>&1 || true
        docker volume rm --force "$project" >/dev/null 2>&1 || true
        docker image rm --force "$project"{,-base,-binaries,-next} >/dev/null 2>&1 || true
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
    command -v dockerd >/dev/null && return
    command -v apt-get >/dev/null || skip "no Docker engine here, and no apt-get to install one"
    say "installing Debian's docker.io"
    as_root apt-get update -qq || skip "packages cannot be had"
    as_root apt-get install -y -qq --no-install-recommends docker.io iptables >/dev/null \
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

# The recipes need version 2 or later, which is a plugin of the client.
install_compose() {
    docker compose version >/dev/null 2>&1 && return
    micromamba create --yes --quiet --prefix "$work/conda" --channel conda-forge docker-compose >/dev/null 2>&1 \
        || skip "no \`docker compose\` here, and no micromamba to fetch it"
    export DOCKER_CONFIG=$work/client
    mkdir -p "$DOCKER_CONFIG/cli-plugins"
    ln -s "$(find "$work/conda" -type f -name docker-compose -print -quit)" "$DOCKER_CONFIG/cli-plugins"
}

if docker info >/dev/null 2>&1; then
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
    local root=$work/base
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
    install -d -m 1777 "$work/binaries/out/image/data"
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
    done < <(grep -rEo --include='*.rs' 'include_(str|bytes)!\("[^"]+' src crates/*/src crates/*/*/src | sed -E 's/include_[a-z]+!\("//')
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

# -- One container

install_compose
recipe "One container"

single() { docker run --detach --name "$project" "$@" >/dev/null; }
remove_single() { docker rm --force --volumes "$project" >/dev/null; }
is_healthy() { [ "$(docker inspect --format '{{.State.Health.Status}}' "$project")" = healthy ]; }
check_has_failed() { docker inspect --format '{{range .State.Health.Log}}{{.ExitCode}} {{end}}' "$project" | grep -q '[1-9]'; }

single --volume "$project:/data" "$DYNAMOKV_IMAGE" serve --single --insecure
until_so 60 "a new container on the same volume is healthy" is_healthy
expect tea docker exec "$project" dynamokv get drink
remove_single

single --user 12345:12345 --read-only --cap-drop ALL "$DYNAMOKV_IMAGE" serve --single --insecure
until_so 60 "a container of another user is healthy" is_healthy
docker exec "$project" dynamokv put drink tea >/dev/null
remove_single

single "$DYNAMOKV_IMAGE" serve --single
expect 2 timeout 60 docker wait "$project"
say "a container without a secret refuses to start"
remove_single

single --env "DYNAMOKV_SECRET=$(docker run --rm "$DYNAMOKV_IMAGE" secret create)" "$DYNAMOKV_IMAGE" serve --single
until_so 60 "a container with a secret is healthy" is_healthy
remove_single

single --env DYNAMOKV_INSECURE=true "$DYNAMOKV_IMAGE"
await_that 60 "the node answers" docker exec "$project" dynamokv status
until_so 60 "a node without a cluster is not healthy" check_has_failed
! is_healthy || fail "a node without a cluster is healthy"
remove_single

# -- The cluster

members() { ask members --output json | grep -c '"in_ring": true'; }
has_members() { [ "$(members)" -eq "$1" ]; }
nothing_moves() { ask ring --output json | grep -q '"open": null'; }

settled() {
    until_so 120 "$1 members" has_members "$1"
    await_that 60 "no change is open" nothing_moves
    await_that 120 "no node reports a problem" ask status --check
}

recipe "Docker Compose"
settled 5
! compose logs gateway | grep -i 'insecure\|unknown' || fail "the gateway warns of its settings"

# -- Writes, all of which must be there at the end

written=0
# Writes so many keys; an error ends the test, for no fault here may be seen by clients.
write() {
    local until=$((written + $1)) said
    while [ "$written" -lt "$until" ]; do
        said=$(ask put "key-$written" "value-$written" 2>&1) || fail "key-$written was not taken: $said"
        [[ $said != *warning* ]] || fail "$said"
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

# The recipe has saved the CA.
ca=$work/checkout/ca.crt
token=$(ask token create test --role write)
# https SERVICE PORT PATH [OPTION...]
https() {
    curl --silent --cacert "$ca" --header "Authorization: Bearer $token" "${@:4}" "https://$(published "$1" "$2")$3"
}
# Prints the first line of the reply to a command, which follows the reply to AUTH.
redis_tls() {
    printf '%s\r\n' "AUTH $token" "$*" QUIT |
        timeout 20 openssl s_client -quiet -verify_return_error -CAfile "$ca" -connect "$(published gateway 6379)" 2>/dev/null |
        sed -n '2s/\r$//p'
}
# The first write creates the keyspace, which may outlast its timeout.
redis_writes() { [ "$(redis_tls SET started yes)" = +OK ]; }
await_that 60 "the Redis port takes writes" redis_writes
expect :1 redis_tls INCR visits
status=(--output /dev/null --write-out '%{http_code}')
expect 200 https first 7080 /api/cluster --header 'x-dynamokv-console: page' "${status[@]}"
expect 401 curl --silent --cacert "$ca" "${status[@]}" "https://$(published gateway 8080)/v1/keyspaces/default/keys/drink"
say "the Redis port and the console answer, and the gateway needs a credential"

write 40
network=${project}_cluster
docker network disconnect "$network" "$(container second)"
say "one node is cut off"
write 40
docker network connect --alias second "$network" "$(container second)"
until_so 90 "all copies are equal again, without a read" all_agree
until_so 60 "nobody holds anything for others" no_hints

compose down --timeout 60
[ -z "$(containers --all)" ] || fail "there are containers after 'down'"
say "the cluster is down, and its containers are gone"
compose up --wait
settled 5
all_there

id_of() { ask members | awk -v name="$1" '$1 == name && /member/ { print $2 }'; }
former=$(id_of second)
recipe "Replace a lost volume"
settled 5
[ "$(id_of second)" != "$former" ] || fail "the node has kept its volume"
all_agree || fail "the new volume lacks keys"

# Another image of the same program stands for the next release.
echo "FROM $DYNAMOKV_IMAGE" | docker build --quiet --label release=next --tag "$project-next" - >/dev/null
export DYNAMOKV_IMAGE=$project-next
recipe "Upgrade"
[ "$(containers --filter label=release=next | wc -l)" -eq 6 ] || fail "a container still has the old image"

recipe "Add a node"
settled 6
write 10
recipe "Remove a node"
rm "$work/checkout/docker-compose.override.yml"
settled 5
write 10

docker kill --signal KILL "$(container third)" >/dev/null
say "one node is killed"
write 20
all_there

for ((key = 0; key < written; key += 10)); do
    expect "value-$key" https gateway 8080 "/v1/keyspaces/default/keys/key-$key" --fail
done
say "the gateway has them too"

# This backup rightly warns of the killed node.
compose run --rm -T backup >/dev/null
compose down --volumes --timeout 2
recipe "Restore"
all_there
# The backup has no access tokens.
token=$(ask token create test --role write)
await_that 60 "the gateway knows the new access token" redis_writes
expect :2 redis_tls INCR visits

# -- Certificates

recipe "Use certificates in Compose"
settled 5
certs=$work/checkout/certs
expect "ca.crt first.crt first.key" bash -c "docker cp $(container first):/certs - | tar -t | grep -o '[^/]*$' | sort | xargs"

serves_its_file() {
    local served
    served=$(openssl s_client -connect "$(published "$1" "$2")" </dev/null | openssl x509 -noout -serial)
    [ "$served" = "$(openssl x509 -noout -serial -in "$certs/$1.crt")" ]
}
recipe "Renew the certificates"
until_so 60 "the gateway serves its new certificate" serves_its_file gateway 8080
until_so 60 "a node serves its new certificate" serves_its_file first 7080

# A user that may replace a key, but not give the new one to its owner, must leave it alone.
as_root cp --recursive "$certs" "$work/foreign"
as_root chown --recursive 12345:12345 "$work/foreign"
as_root chown 65532 "$work/foreign/first.key"
said=$(docker run --rm --user 12345:12345 --volume "$work/foreign:/certs" "$DYNAMOKV_IMAGE" certs renew first --dir /certs 2>&1) || true
[[ $said = *"cannot keep the owner 65532"* ]] || fail "a renewal that cannot keep the owner says: $said"
as_root cmp "$certs/first.key" "$work/foreign/first.key"

as_root rm -r "$work/checkout/backups"
recipe "Back up"
compose down --volumes --timeout 2
compose up --wait
settled 5
recipe "Restore with certificates"
all_there
say "passed"
