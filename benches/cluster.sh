#!/usr/bin/env bash
# The request path on nodes of their own processes on loopback: N = 3, R = 2, W = 2, 100,000 keys of 20 bytes, values of 1 KiB.
#
#   benches/cluster.sh [--quick] [--beside] [--seconds NUMBER] [--in-flight NUMBERS] [--times NUMBER]
#       [--engine rocksdb|log|memory] [--bin FILE] [--keep FOLDER]
#   benches/cluster.sh --nodes 3,5,9 [--rate NUMBER]
#   benches/cluster.sh --nodes 3,5,9 --instructions
#   benches/cluster.sh --memory
#   benches/cluster.sh --tls
#   benches/cluster.sh --linearizable [--beside]
#
# Pure put, pure get, 50/50 and 95/5; 1, 16, 64 and 256 in flight; unary and pipelined; durability `sync` and `os`: three times, each
# time on new nodes, interleaved. CPU time is the operating system's account of the nodes' processes. Writes the medians into
# benches/results.md, beside what the machine gives without a store. Takes half an hour, and nothing else should run meanwhile.
#
# With --nodes: clusters of so many nodes at equal load, so many requests a second; into the same page. With --instructions the nodes
# run under callgrind, which counts theirs, at two rates: what a request adds. With --memory: what an idle node takes, and what a key
# takes beyond the engine's own memory; both likewise. With --tls: pipelined puts and lone gets with TLS between all parties and
# without, on clusters that take turns. With --linearizable: a linearizable keyspace in turn with an ordinary one, and with etcd:
# puts and gets, increments of one key, the end of a lease, and the CPU time of idle nodes.
#
#   --quick     one time, 10,000 keys, 64 in flight only, two seconds each; prints the medians and writes nothing
#   --beside    the same load on three Redis servers (a write waits for one of two replicas) and on three etcd members, in turn with ours:
#               needs `redis-server` and `etcd`, of the system's packages
#   --seconds   measured time of each run (5)
#   --in-flight requests at once (1,16,64,256); 64 must be among them
#   --times     repetitions (3)
#   --engine    storage engine of the nodes (rocksdb)
#   --rate      requests a second with --nodes (1000)
#   --bin       a built `dynamokv`, with `examples` of the same build beside it or not; without it the release build is made
#   --keep      keeps the results of every run as JSON in this folder
set -euo pipefail
cd "$(dirname "$0")/.."

quick=
seconds=5
nodes=3
sizes=
rate=1000
instructions=
memory=
tls=
linearizable=
engine=rocksdb
beside=
in_flight=1,16,64,256
times=3
bin=
keep=
while [ $# -gt 0 ]; do
    case "$1" in
        --quick) quick=yes; shift; continue ;;
        --beside) beside=yes; shift; continue ;;
        --in-flight) in_flight=$2 ;;
        --times) times=$2 ;;
        --seconds) seconds=$2 ;;
        --instructions) instructions=yes; shift; continue ;;
        --memory) memory=yes; shift; continue ;;
        --tls) tls=yes; shift; continue ;;
        --linearizable) linearizable=yes; shift; continue ;;
        --nodes) sizes=${2//,/ } ;;
        --rate) rate=$2 ;;
        --engine) engine=$2 ;;
        --bin) bin=$(realpath "$2") ;;
        --keep) keep=$2 ;;
        *) sed -n '2,/^set/{s/^# \?//p}' "$0" >&2; exit 2 ;;
    esac
    shift 2
done

# As docs/deployment.md has it for nodes that share cores.
batch=
under=
if command -v chrt >/dev/null; then batch="chrt --batch 0"; fi

keys=100000
value=1024
workloads=put,get,a,b
warm_up=2
memory_keys=1000000
rest=5
idling=15
if [ -n "$quick" ]; then
    seconds=2 warm_up=1 in_flight=64 times=1 keys=10000 memory_keys=10000 rest=1 idling=2
fi

work=$(mktemp -d)
results=${keep:-$work/results}
mkdir -p "$results"
pids=()
addresses=()
admins=()

say() { printf '%5ss  %s\n' "$SECONDS" "$*" >&2; }
fail() {
    say "FAILED: $*"
    tail -n 20 "$work"/node*.err >&2 2>/dev/null || true
    exit 1
}

# until_so SECONDS WHAT COMMAND...: waits for a condition.
until_so() {
    local deadline=$((SECONDS + $1)) what=$2
    shift 2
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "not in time: $what"
        sleep 0.2
    done
}

stop_cluster() {
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    for pid in "${pids[@]}"; do wait "$pid" 2>/dev/null || true; done
    pids=()
    addresses=()
    admins=()
    rm -rf "$work"/node*
}
clean_up() {
    stop_cluster
    rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

joined() { local IFS=,; echo "$*"; }
ask() { "$bin" --output json "$@"; }

# -- Nodes

start_node() { # DURABILITY ARGUMENT...
    local node=$work/node${#pids[@]}
    TOKIO_WORKER_THREADS=$threads $batch $under "$bin" serve --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --engine "$engine" \
        --durability "$1" --data-dir "$node.data" \
        --name "n${#pids[@]}" ${secured:+--tls-cert "$work/certs/node.crt"} "${@:2}" >"$node.out" 2>"$node.err" &
    pids+=($!)
    until_so 30 "a node listens" grep -q ' listens on ' "$node.out"
    addresses+=("$(sed -n 's/.* listens on \([^ ,]*\).*/\1/p' "$node.out")")
    admins+=("$(sed -n "s/.* for operators' tools on \([^ ,]*\).*/\1/p" "$node.out")")
}

# Every node sees all of them live, and no membership change is open.
is_settled() {
    local address
    for address in "${addresses[@]}"; do
        ask ring --node "$address" | python3 benches/cluster_table.py settled "$nodes" || return 1
    done
}

start_cluster() { # DURABILITY
    # The nodes share the machine: more threads than cores would measure how they get in each other's way.
    threads=$(($(nproc) / nodes))
    [ "$threads" -ge 1 ] || threads=1
    start_node "$1" --bootstrap
    until_so 30 "the first node is a member" ask ring --node "${addresses[0]}"
    while [ "${#pids[@]}" -lt "$nodes" ]; do
        start_node "$1" --seed "${addresses[0]}"
    done
    until_so 300 "all $nodes nodes are members" is_settled
}

# -- Measuring requests

bench() { # NAME ARGUMENT...
    "$bin" bench --node "$(joined "${addresses[@]}")" --watch-pids "$(joined "${pids[@]}")" --records "$keys" --value "$value" \
        --pattern uniform --duration "$seconds" --warm-up "$warm_up" --save "$results/$1.json" "${@:2}" >>"$work/log"
}

measure() { # DURABILITY TIME
    local mode rate workload
    say "time $2 of $times, durability $1"
    start_cluster "$1"
    seconds=1 bench "$1-fill" get --mode pipelined
    for mode in unary pipelined; do
        bench "$1-$mode-$2" "$workloads" --mode "$mode" --in-flight "$in_flight"
    done
    [ -z "$quick" ] || { stop_cluster; return; }
    # Half of what the closed loops reached.
    for workload in put get; do
        rate=$(python3 benches/cluster_table.py half "$workload" "$results/$1-unary-$2.json")
        bench "$1-half-$workload-$2" "$workload" --rate "$rate"
    done
    stop_cluster
}

# -- Measuring other stores

# Ports that are free now, so many.
free_ports() {
    python3 -c 'import socket, sys
listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(int(sys.argv[1]))]
print(*(each.getsockname()[1] for each in listeners))' "$1"
}

start_redis() { # APPENDFSYNC
    local port ports
    read -ra ports <<<"$(free_ports 3)"
    for port in "${ports[@]}"; do
        mkdir "$work/node$port"
        $batch redis-server --port "$port" --bind 127.0.0.1 --dir "$work/node$port" --save '' --shutdown-timeout 0 \
            --appendonly yes --appendfsync "$1" ${addresses[0]:+--replicaof ${addresses[0]/:/ }} >"$work/node$port.out" 2>&1 &
        pids+=($!)
        addresses+=("127.0.0.1:$port")
    done
    until_so 30 "two replicas follow Redis" has_replicas "${ports[0]}"
}

has_replicas() {
    [ "$(printf 'WAIT 2 100\r\n' | timeout 1 bash -c "exec 3<>/dev/tcp/127.0.0.1/$1; cat >&3; head -n 1 <&3")" = $':2\r' ]
}

start_etcd() {
    local clients peers member all=()
    read -ra clients <<<"$(free_ports 3)"
    read -ra peers <<<"$(free_ports 3)"
    for member in 0 1 2; do all+=("n$member=http://127.0.0.1:${peers[member]}"); done
    for member in 0 1 2; do
        $batch etcd --name "n$member" --data-dir "$work/node$member.etcd" --initial-cluster "$(joined "${all[@]}")" \
            --listen-client-urls "http://127.0.0.1:${clients[member]}" --advertise-client-urls "http://127.0.0.1:${clients[member]}" \
            --listen-peer-urls "${all[member]#*=}" --initial-advertise-peer-urls "${all[member]#*=}" >"$work/node$member.out" 2>&1 &
        pids+=($!)
        addresses+=("127.0.0.1:${clients[member]}")
    done
    until_so 30 "etcd has a leader" grep -q 'ready to serve client requests' "$work"/node{0,1,2}.out
}

load() { # LOAD NAME
    "$peers" "$1" "$(joined "${addresses[@]}")" "$(joined "${pids[@]}")" "$seconds" "$keys" 64 >"$results/$2.json"
}

measure_peers() { # TIME
    local appendfsync
    for appendfsync in everysec always; do
        say "time $1 of $times, Redis, appendfsync $appendfsync"
        start_redis "$appendfsync"
        load redis "redis_$appendfsync-$1"
        stop_cluster
    done
    measure_etcd "$1"
}

measure_etcd() { # TIME
    say "time $1 of $times, etcd"
    start_etcd
    load etcd "etcd-$1"
    [ -z "$linearizable" ] || load etcd-counter "etcd_counter-$1"
    stop_cluster
}

# -- Measuring nodes

# CPU and memory of the nodes while nobody asks them anything.
idle() { # NAME
    python3 benches/cluster_table.py idle "$seconds" "$(joined "${pids[@]}")" "$(joined "${admins[@]}")" >"$results/$1.json"
}

measure_scale() { # TIME
    for nodes in $sizes; do
        say "time $1 of $times, $nodes nodes"
        start_cluster sync
        idle "idle-$nodes-$1"
        seconds=1 bench "fill-$nodes" get --mode pipelined
        bench "scale-$nodes-$1" put,get,a --rate "$rate"
        stop_cluster
    done
}

# Instructions of all nodes since they were counted last.
counted() {
    local pid files=()
    dumps=$((dumps + 1))
    for pid in "${pids[@]}"; do
        callgrind_control --dump "$pid" >/dev/null
        files+=("$work/callgrind.$pid.$dumps")
        until_so 30 "instructions are counted" grep -s '^totals:' "${files[-1]}"
    done
    awk '/^totals:/ { all += $2 } END { printf "%d\n", all }' "${files[@]}"
}

# Two rates, so that what the nodes do anyhow, and what the load tool asks before it begins, cancels out.
measure_instructions() {
    local workload
    strip --strip-debug -o "$work/dynamokv" "$bin" # valgrind would read it for minutes
    for nodes in $sizes; do
        say "$nodes nodes under callgrind"
        under="valgrind --tool=callgrind --callgrind-out-file=$work/callgrind.%p"
        bin=$work/dynamokv start_cluster sync
        seconds=1 bench "fill-$nodes" get --mode pipelined
        dumps=0
        for workload in put get a; do
            for rate in 50 250; do
                counted >/dev/null
                bench "instructions-$nodes-$workload-$rate" "$workload" --rate "$rate"
                counted >"$results/counted-$nodes-$workload-$rate"
            done
        done
        stop_cluster
    done
}

# Keys of 20 bytes with values of 10.
measure_memory() { # TIME
    say "time $1 of $times, memory"
    start_cluster os
    idle "memory-0-$1"
    keys=$memory_keys value=10 seconds=1 bench fill-memory get --mode pipelined
    idle "memory-$memory_keys-$1"
    stop_cluster
}

measure_tls() { # TIME
    local secured
    for secured in "" yes; do
        say "time $1 of $times, TLS: ${secured:-no}"
        unset DYNAMOKV_TLS_CERT
        [ -z "$secured" ] || export DYNAMOKV_TLS_CERT=$work/certs/admin.crt
        start_cluster sync
        seconds=1 bench "fill-tls" get --mode pipelined
        bench "tls-${secured:-no}-put-$1" put --mode pipelined --in-flight 64
        bench "tls-${secured:-no}-get-$1" get --mode unary --in-flight 1
        stop_cluster
    done
}

measure_linearizable() { # TIME
    local kind
    for kind in ordinary linearizable; do
        say "time $1 of $times, $kind"
        start_cluster sync
        until_so 60 "the keyspace is created" ask keyspace create bench --kind "$kind" --node "${addresses[0]}"
        bench "$kind-$1" put,get --keyspace bench --mode unary --in-flight 1,64
        sleep "$rest" # for the repairs and compactions that the load has left
        seconds=$idling idle "idle-$kind-$1"
        if [ "$kind" = linearizable ]; then
            load counter "counter-$1"
            load lease "lease-$1"
        fi
        stop_cluster
    done
    [ -z "$beside" ] || measure_etcd "$1"
}

# A tool: that beside the program of --bin, if there is one.
example() {
    local built
    built=$(dirname "$bin")/examples/$1
    if [ -z "$given" ] || [ ! -x "$built" ]; then
        cargo build --release -p dynamokv-loadgen --example "$1" >&2
        built=${CARGO_TARGET_DIR:-target}/release/examples/$1
    fi
    realpath "$built"
}

if [ -n "$instructions" ] && [ -z "$sizes" ]; then
    say "--instructions wants --nodes"
    exit 2
fi
given=$bin
if [ -z "$bin" ]; then
    cargo build --release -p dynamokv-cli
    bin=$(realpath "${CARGO_TARGET_DIR:-target}/release/dynamokv")
fi
what=matrix
if [ -n "$instructions" ]; then
    scripts/setup.sh valgrind
    what=instructions
    times=1 keys=200 warm_up=0 seconds=15
elif [ -n "$sizes" ]; then
    what=scale
elif [ -n "$memory" ]; then
    what=memory
elif [ -n "$linearizable" ]; then
    what=linearizable
    [ -z "$beside" ] || command -v etcd >/dev/null || { say "--beside needs etcd"; exit 2; }
    peers=$(example peers)
elif [ -n "$tls" ]; then
    what=tls
    "$bin" certs create --dir "$work/certs" >/dev/null
    "$bin" certs node node --dir "$work/certs" >/dev/null
else
    baseline=$(example baseline)
    if [ -n "$beside" ]; then
        command -v redis-server >/dev/null && command -v etcd >/dev/null || { say "--beside needs redis-server and etcd"; exit 2; }
        peers=$(example peers)
    fi
fi

for time in $(seq "$times"); do
    case "$what" in
        scale) measure_scale "$time" ;;
        instructions) measure_instructions ;;
        memory) measure_memory "$time" ;;
        tls) measure_tls "$time" ;;
        linearizable) measure_linearizable "$time" ;;
        matrix)
            "$baseline" "$work" "$seconds" >"$results/baseline-$time.json"
            for durability in sync os; do
                measure "$durability" "$time"
            done
            [ -z "$beside" ] || measure_peers "$time"
            ;;
    esac
done
echo "$engine" >"$results/engine"
if [ -n "$quick" ]; then
    python3 benches/cluster_table.py print "$what" "$results"
else
    python3 benches/cluster_table.py write "$what" "$results" benches/results.md
fi
