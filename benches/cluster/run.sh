#!/usr/bin/env bash
# Measures three nodes as processes on loopback: N = 3, R = W = 2, values of 1 KiB. Nothing else
# should run meanwhile. The results of all runs are kept in a new folder of target/benchmarks.
#
#   benches/cluster/run.sh [--quick] [--bin FILE] [--commit NAME]
#
# Measures both engines, Redis and etcd in turn, and writes that part of
# docs/reference/benchmarks.md. Takes up to 10 minutes after the build, and needs `redis-server` and
# `etcd`. To write the page again:
# `benches/cluster/cluster_page.py write target/benchmarks/RUN docs/reference`.
#
#   --quick     a short trial. Its page goes beside its results, and the program may lack RocksDB
#   --bin       a built `dynamokv`; without it the release build is made. The load tool for other
#               stores is `examples/peers` beside it, and is built if it is not there
#   --commit    the commit of that program, for the page (that of this checkout)
#   --seconds   measured time of a run (2)
#   --times     repetitions (5)
#   --memory    only prints the memory of each node, without keys and with a million; needs `curl`
#   --engine    storage engine, with --memory (rocksdb)
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/common.sh

what=page
quick=
seconds=2
times=5
nodes=3
engine=rocksdb
bin=
commit=
while [ $# -gt 0 ]; do
    case "$1" in
        --quick) quick=yes; shift; continue ;;
        --memory) what=memory; shift; continue ;;
        --times) times=$2 ;;
        --seconds) seconds=$2 ;;
        --engine) engine=$2 ;;
        --bin) bin=$(cd "$OLDPWD" && realpath -e "$2") ;;
        --commit) commit=$2 ;;
        *) sed -n '2,/^set/{s/^# \?//p}' "$0" >&2; exit 2 ;;
    esac
    shift 2
done

# As docs/reference/deployment.md has it for nodes that share cores.
batch=()
if command -v chrt >/dev/null; then batch=(chrt --batch 0); fi

value=1024
in_flight=64
lone_keys=200
lone_seconds=1
memory_keys=1000000
keys=10000
warm_up=1
if [ -n "$quick" ]; then
    seconds=0.5 lone_seconds=0.3 warm_up=0.2 times=1
    keys=2000 memory_keys=10000
fi

work=$(mktemp -d)
results=target/benchmarks/$(date -u +%Y%m%d-%H%M%S)-$what${quick:+-quick}
pids=()
addresses=()
admins=()

refuse() { say "$*"; exit 2; }

stop_cluster() {
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    for pid in "${pids[@]}"; do wait "$pid" 2>/dev/null || true; done
    pids=()
    addresses=()
    admins=()
    rm -rf "$work"/node*
}
clean_up() {
    [ $? -ne 1 ] || tail -n 20 "$work"/node*.err >&2 2>/dev/null || true
    stop_cluster
    rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

joined() { local IFS=,; echo "$*"; }
ask() { "$bin" --output json "$@"; }

# -- Nodes

launch_node() { # DURABILITY ARGUMENT...
    local node=$work/node${#pids[@]}
    TOKIO_WORKER_THREADS=$threads "${batch[@]}" "$bin" serve --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --engine "$engine" \
        --durability "$1" --data-dir "$node.data" \
        --name "n${#pids[@]}" "${@:2}" >"$node.out" 2>"$node.err" &
    pids+=($!)
}

start_node() { # DURABILITY ARGUMENT...
    local node=$work/node${#pids[@]}
    launch_node "$@"
    await_that 30 "a node listens" grep -q ' listens on ' "$node.out"
    addresses+=("$(sed -n 's/.* listens on \([^ ,]*\).*/\1/p' "$node.out")")
    admins+=("$(sed -n "s/.* for operators' tools on \([^ ,]*\).*/\1/p" "$node.out")")
}

# Every node sees all of them live, and no membership change is open.
is_settled() {
    local address
    for address in "${addresses[@]}"; do
        ask ring --node "$address" | python3 -c 'import json, sys
ring = json.load(sys.stdin)
live = [member["live"] for member in ring["members"]]
sys.exit(live != [True] * int(sys.argv[1]) or ring["open"] is not None)' "$nodes" || return 1
    done
}

start_cluster() { # DURABILITY
    # The nodes share the machine: more threads than cores would measure how they get in each other's way.
    threads=$(($(nproc) / nodes))
    [ "$threads" -ge 1 ] || threads=1
    start_node "$1" --bootstrap
    await_that 30 "the first node is a member" ask ring --node "${addresses[0]}"
    while [ "${#pids[@]}" -lt "$nodes" ]; do
        start_node "$1" --seed "${addresses[0]}"
    done
    await_that 300 "all $nodes nodes are members" is_settled
}

# -- Measuring requests

bench() { # NAME ARGUMENT...
    "$bin" bench --node "$(joined "${addresses[@]}")" --watch-pids "$(joined "${pids[@]}")" --records "$keys" --value "$value" \
        --pattern uniform --duration "$seconds" --warm-up "$warm_up" --save "$results/$1.json" "${@:2}" >>"$work/log"
}

# -- Measuring other stores

# Ports that are free now, so many.
free_ports() {
    python3 -c 'import socket, sys
listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(int(sys.argv[1]))]
print(*(each.getsockname()[1] for each in listeners))' "$1"
}

start_redis() {
    local port ports follow=()
    read -ra ports <<<"$(free_ports 3)"
    for port in "${ports[@]}"; do
        mkdir "$work/node$port"
        "${batch[@]}" redis-server --port "$port" --bind 127.0.0.1 --dir "$work/node$port" --save '' --shutdown-timeout 0 \
            --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 "${follow[@]}" >"$work/node$port.out" 2>&1 &
        pids+=($!)
        addresses+=("127.0.0.1:$port")
        follow=(--replicaof 127.0.0.1 "${ports[0]}")
    done
    await_that 30 "two replicas follow Redis" has_replicas "${ports[0]}"
}

has_replicas() { [ "$(redis "127.0.0.1:$1" WAIT 2 100)" = :2 ]; }

start_etcd() {
    local clients ports member all=()
    read -ra clients <<<"$(free_ports 3)"
    read -ra ports <<<"$(free_ports 3)"
    for member in 0 1 2; do all+=("n$member=http://127.0.0.1:${ports[member]}"); done
    for member in 0 1 2; do
        "${batch[@]}" etcd --name "n$member" --data-dir "$work/node$member.etcd" --initial-cluster "$(joined "${all[@]}")" \
            --listen-client-urls "http://127.0.0.1:${clients[member]}" --advertise-client-urls "http://127.0.0.1:${clients[member]}" \
            --listen-peer-urls "${all[member]#*=}" --initial-advertise-peer-urls "${all[member]#*=}" >"$work/node$member.out" 2>&1 &
        pids+=($!)
        addresses+=("127.0.0.1:${clients[member]}")
    done
    await_that 30 "etcd has a leader" grep -q 'ready to serve client requests' "$work"/node{0,1,2}.out
}

load() { # STORE NAME
    "$peers" "$1" "$(joined "${addresses[@]}")" "$(joined "${pids[@]}")" "$seconds" "$keys" "$in_flight" >"$results/$2.json"
}

# -- Measuring for the page

# Runs a command with the settings for lone requests. They use fewer keys, because `peers` writes
# or reads all keys first, with as few requests in flight.
lone() { keys=$lone_keys seconds=$lone_seconds in_flight=1 "$@"; }

# Chooses the engines to measure. A node that lacks its engine ends at once.
choose_engines() {
    engines="log rocksdb"
    threads=1 engine=rocksdb launch_node sync --single
    await_that 30 "a node starts on RocksDB" grep -e ' listens on ' -e 'built without' "$work"/node0.{out,err}
    if grep -q 'built without' "$work/node0.err"; then
        [ -n "$quick" ] || refuse "$bin lacks the engine RocksDB: build it with the default features, or try --quick"
        say "$bin lacks the engine RocksDB: this trial measures only the engine log"
        engines=log
    fi
    stop_cluster
}

measure_stores() { # TIME
    local engine
    for engine in $engines; do
        say "time $1 of $times, engine $engine"
        start_cluster sync
        bench "$engine-pipelined-$1" put,get --mode pipelined --in-flight "$in_flight"
        lone bench "$engine-lone-$1" put,get --mode unary --in-flight 1
        stop_cluster
    done

    say "time $1 of $times, Redis"
    start_redis
    # First, while the log is too short for a compaction, whose process `peers` would not count.
    lone load redis "redis-lone-$1"
    benches/cluster/redis_load.py "${addresses[0]}" "$(joined "${pids[@]}")" --seconds "$seconds" --warm-up "$warm_up" \
        --records "$keys" --value "$value" --in-flight "$in_flight" >"$results/redis-pipelined-$1.json"
    stop_cluster

    say "time $1 of $times, etcd"
    start_etcd
    load etcd "etcd-pipelined-$1"
    lone load etcd "etcd-lone-$1"
    stop_cluster
}

# -- Measuring memory, for docs/guides/sizing.md

# Prints a row for each node. The rest is the process itself, the record cache and the Merkle trees.
print_memory() { # KEYS
    local node
    sleep 5 # until the threads of the start or of the load have released their memory
    for node in "${!pids[@]}"; do
        curl -fsS "http://${admins[node]}/metrics" | awk -v node="n$node" -v keys="$1" '
            /^VmRSS:/ { all = $2 / 2^10 }
            /^dynamokv_storage_memory_bytes/ { engine += $NF / 2^20 }
            END { printf "| %s | %d | %.1f | %.1f | %.1f |\n", node, keys, all, engine, all - engine }
        ' - "/proc/${pids[node]}/status"
    done
}

# Keys of 20 bytes with values of 10.
measure_memory() {
    start_cluster os
    printf '| node | keys | resident, MiB | engine, MiB | rest, MiB |\n|---|--:|--:|--:|--:|\n'
    print_memory 0
    keys=$memory_keys value=10 seconds=1 bench fill-memory get --mode pipelined
    print_memory "$memory_keys"
}

# -- The run

find_peers() {
    peers=$(dirname "$bin")/examples/peers
    if [ -z "$given" ] || [ ! -x "$peers" ]; then
        cargo build --release -p dynamokv-loadgen --example peers
        peers=$(realpath "${CARGO_TARGET_DIR:-target}/release/examples/peers")
    fi
}

need() { command -v "$1" >/dev/null || refuse "$1 is not on the PATH: install it"; }

if [ "$what" = page ]; then
    need redis-server
    need etcd
else
    need curl
fi
given=$bin
if [ -z "$bin" ]; then
    cargo build --release -p dynamokv-cli
    bin=$(realpath "${CARGO_TARGET_DIR:-target}/release/dynamokv")
fi
[ "$what" != page ] || choose_engines
mkdir -p "$results"
if [ "$what" = memory ]; then
    measure_memory
    exit
fi

find_peers
benches/cluster/cluster_page.py describe "$results" "$work" commit="$commit" trial="$quick" engines="$engines" \
    times="$times" value="$value" keys="$keys" seconds="$seconds" in_flight="$in_flight" \
    lone_keys="$lone_keys" lone_seconds="$lone_seconds"
for time in $(seq "$times"); do
    measure_stores "$time"
done

folder=docs/reference
[ -z "$quick" ] || folder=$results
benches/cluster/cluster_page.py write "$results" "$folder"
say "wrote $folder/benchmarks.md"
say "the results are in $results"
