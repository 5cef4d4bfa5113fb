#!/usr/bin/env bash
# Boots the machines of docs/guides/production.md and two spare ones, runs a command beside them, and
# removes them. The command gets NAME=PID of each machine's systemd in $MACHINES. Exits with 77 where
# no machine can be made. OLD_RELEASE is empty, or a checkout with its program `dynamokv`.
#
#   tests/manual/machines.sh PROGRAM OLD_RELEASE COMMAND...
set -euo pipefail
umask 022
root=$(dirname "$0")/../..
. "$root/tests/harness/common.sh"

command -v mmdebstrap >/dev/null || skip "machines need Debian or a relative, and mmdebstrap"
if [ "$(id -u)" -ne 0 ]; then
    sudo --non-interactive true || skip "machines need root, or sudo without a password"
    exec sudo "$0" "$@"
fi

# In a PID namespace, the machines end with this script even if it is killed.
[ $$ -eq 1 ] || exec unshare --pid --mount-proc --kill-child "$0" "$@"

program=$1
old_release=$2
work=$(mktemp -d)
system=$work/system
. "$root/tests/harness/machines.sh"
addresses=([db1]=10.0.0.1 [db2]=10.0.0.2 [db3]=10.0.0.3 [db4]=10.0.0.4 [db5]=10.0.0.5 [admin]=10.0.0.9)

clean_up() {
    if [ $? -ne 0 ]; then
        for machine in "${!init[@]}"; do
            on "$machine" journalctl --no-pager --unit 'dynamokv*' --lines 8 2>/dev/null || true
        done
    fi
    remove_machines
    umount --lazy "$work"
    rmdir "$work"
}

# The reader's account may use sudo, and log in on each machine from each other.
add_account() {
    chroot "$system" sh -e <<'EOF'
useradd --create-home --shell /bin/bash ada
echo 'ada ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ada
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/etc/ssh/ssh_known_hosts
cd /home/ada
mkdir .ssh
ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
cp .ssh/id_ed25519.pub .ssh/authorized_keys
# The default key exchange takes several times as long.
echo 'KexAlgorithms curve25519-sha256' >.ssh/config
chown -R ada: .ssh
EOF
}

# add_package CHECKOUT PROGRAM FOLDER
add_package() {
    local version
    version=$("$2" --version)
    mkdir -p "$3"
    "$1/scripts/release/tree.sh" "$2" "$work/tree"
    SOURCE_DATE_EPOCH=$(date +%s) DPKG_DEB_COMPRESSOR_TYPE=none \
        "$1/scripts/release/debian.sh" "$work/tree" "${version#* }" "$3"
    rm -r "$work/tree"
}

# In memory, no request times out because other programs keep the disk busy.
mount -t tmpfs tmpfs "$work"
trap clean_up EXIT

prepare_machines sudo openssh-server curl jq openssl libnss-systemd
add_account
add_package "$root" "$program" "$system/home/ada"
if [ -n "$old_release" ]; then
    add_package "$old_release" "$old_release/dynamokv" "$system/home/ada/old"
    # The old program may have RocksDB, and the new one not.
    echo DefaultEnvironment=DYNAMOKV_ENGINE=log >>"$system/etc/systemd/system.conf"
fi

export MACHINES=
for machine in "${!addresses[@]}"; do
    boot "$machine"
    MACHINES+="$machine=${init[$machine]} "
done

"${@:3}"
[ -z "$old_release" ] || say "the load: $(on admin cat /tmp/summary)"
