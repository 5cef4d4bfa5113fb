# shellcheck shell=bash
# What the tests and measurements in shell share.

say() { printf '%4ss  %s\n' "$SECONDS" "$*" >&2; }
fail() { say "FAILED: $*"; exit 1; }
skip() { say "skipped: $*"; exit 77; }

# await_that SECONDS WHAT COMMAND...: waits for a condition.
await_that() {
    local deadline=$((SECONDS + $1)) what=$2
    shift 2
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "not in time: $what"
        sleep 0.2
    done
}

# The same, and says when the condition holds.
until_so() { await_that "$@"; say "$2"; }

# expect TEXT COMMAND...: fails unless the command prints that text.
expect() {
    local said
    said=$("${@:2}") || true
    [ "$said" = "$1" ] || fail "${*:2}: expected '$1', got '$said'"
}

# redis HOST:PORT COMMAND...: prints the first line of the reply.
redis() (
    exec 3<>"/dev/tcp/${1/://}"
    printf '%s\r\n' "${*:2}" >&3
    read -r -t 20 reply <&3
    echo "${reply%$'\r'}"
)

# console HOST:PORT [OPTION...]: prints the status with which the console answers for its overview.
console() {
    curl --silent --output /dev/null --write-out '%{http_code}' --header 'x-dynamokv-console: page' \
        "${@:2}" "http://$1/api/cluster"
}
