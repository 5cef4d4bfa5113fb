#!/usr/bin/env bash
# Installs the Debian package on three machines with systemd, makes them a cluster as
# docs/guides/production.md does, and upgrades, removes and purges it. Exits with 77 where no machine can
# be made.
#
#   tests/release/debian.sh PACKAGE
set -euo pipefail
[ "$(id -u)" -eq 0 ] || exec sudo "$0" "$@"
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
. tests/harness/common.sh
. tests/harness/machines.sh

clean_up() {
    local code=$?
    if [ "$code" -ne 0 ]; then
        for machine in "${!init[@]}"; do on "$machine" journalctl --unit 'dynamokv*' --lines 15 || true; done
    fi
    remove_machines
    rm -rf "$work"
}
trap clean_up EXIT

machines=(n1 n2 n3)
addresses=([n1]=192.0.2.1 [n2]=192.0.2.2 [n3]=192.0.2.3)
install_on() { on "$1" dpkg --install /dynamokv.deb >/dev/null; }
answers() { until_so 60 "the node of $1 answers" on "$1" dynamokv keys; }
property() { on "$1" systemctl show --value --property "$2" "${3:-dynamokv}"; }
listens_at() { beside "$1" ss --no-header --listening --tcp --numeric | awk '{ print $4 }' | sort | xargs; }
is_formed() {
    [ "$(on n1 dynamokv members --output json | grep -c '"in_ring": true')" -eq 3 ] &&
        on n1 dynamokv ring --output json | grep '"open": null'
}

scripts/setup.sh mmdebstrap
prepare_machines
cp "$package" "$work/system/dynamokv.deb"

for machine in "${machines[@]}"; do
    boot "$machine"
    install_on "$machine"
    answers "$machine"
    on "$machine" dynamokv put "of-$machine" tea >/dev/null
done
expect "127.0.0.1:7070 127.0.0.1:7080" listens_at n1
expect enabled property n1 UnitFileState
expect disabled property n1 UnitFileState dynamokv-backup.timer
expect 200 beside n1 console 127.0.0.1:7080
on n1 systemctl start dynamokv-backup
say "a new node listens on loopback only, has a console, and is backed up"

for machine in "${machines[@]}"; do
    on "$machine" sed -Ei 's/^#(bootstrap|seeds|listen|redis-listen) /\1 /; 1i insecure = true' /etc/dynamokv/dynamokv.toml
    ! on "$machine" systemctl restart dynamokv 2>/dev/null || fail "$machine has left its keys behind"
    on "$machine" test -e /etc/dynamokv/single.env || fail "$machine cannot be a single node again"
    on "$machine" sh -c 'systemctl stop dynamokv && mv /var/lib/dynamokv-single /var/lib/dynamokv-single.old'
    on "$machine" systemctl restart dynamokv
done
until_so 90 "the three are one cluster" is_formed
on n1 dynamokv backup restore --from /var/lib/dynamokv-backup --yes >/dev/null 2>&1
expect tea on n2 dynamokv get of-n1 --quorum 3
expect :1 beside n2 redis 127.0.0.1:6379 INCR visits
say "it has the keys of the single node in three copies, and serves Redis clients"

on n3 sed -i '1i zoen = "east"' /etc/dynamokv/dynamokv.toml
! install_on n3 2>/dev/null || fail "an upgrade succeeds although the node does not start"
! on n3 dpkg --configure dynamokv &>/dev/null || fail "its second attempt succeeds"
! on n3 systemctl restart dynamokv 2>/dev/null || fail "a restart succeeds although the node does not start"
on n3 sed -i 1d /etc/dynamokv/dynamokv.toml
on n3 dpkg --configure dynamokv >/dev/null
say "with a misspelt setting, an upgrade and a restart fail"

on n1 sh -e <<'EOF'
systemctl stop dynamokv
mkdir -p -m 700 /var/lib/private /var/lib/private/dynamokv
mv /var/lib/dynamokv /srv/disk
mount --bind /srv/disk /var/lib/private/dynamokv
ln -s private/dynamokv /var/lib/dynamokv
EOF
install_on n1
until_so 60 "a disk at the folder of a dynamic user stays in use" on n1 dynamokv status --check=ready

before=$(property n3 MainPID)
install_on n3
answers n3
[ "$(property n3 MainPID)" != "$before" ] || fail "an upgrade does not restart the node"
expect :2 beside n3 redis 127.0.0.1:6379 INCR visits
on n2 systemctl disable --now --quiet dynamokv
install_on n2
expect inactive property n2 ActiveState
expect disabled property n2 UnitFileState
on n2 systemctl start dynamokv
say "an upgrade keeps the settings, and restarts the node unless it is disabled"

on n3 systemctl enable --now --quiet dynamokv-backup.timer
on n3 dpkg --remove dynamokv >/dev/null
expect "" listens_at n3
install_on n3
answers n3
expect active property n3 ActiveState dynamokv-backup.timer
expect :3 beside n3 redis 127.0.0.1:6379 INCR visits
say "a removal stops the node; installed again, it is the same member"

# After a purge the node is single again, so give it back the folder that was set aside.
on n3 mv --no-target-directory /var/lib/dynamokv-single{.old,}
on n3 dpkg --purge dynamokv >/dev/null
expect "" on n3 find /etc /usr /var/lib/systemd/deb-systemd-helper-enabled -name '*dynamokv*'
on n3 find /var/lib/dynamokv/ -type f | grep . >/dev/null || fail "a purge deletes the data"
install_on n3
answers n3
expect tea on n3 dynamokv get of-n3
say "a purge leaves only the data"
