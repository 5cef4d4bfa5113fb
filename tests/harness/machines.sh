# shellcheck shell=bash
# Machines for a test: each is a minimal Debian that runs systemd in namespaces of its own. They
# share a bridge inside the one that boots first, and have no way to any other network.
#
# The caller is root, has sourced common.sh, and has an empty folder in $work. It fills
# `addresses` with the address of each machine, all in one /24 network.

: "${work:?}"
declare -A addresses init
first_machine=
launchers=()
cgroups=

# prepare_machines [PACKAGE...]: installs the system of which each machine gets an overlay. It is
# this machine's release, for its libc.
prepare_machines() {
    local hierarchy release machine
    hierarchy=$(findmnt --types cgroup2 --noheadings --first-only --output TARGET) || skip "there is no cgroup2"
    unshare --mount --net --pid --cgroup --fork true || skip "namespaces cannot be made"
    cgroups=$(mktemp -d "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/dynamokv-test-XXXXXX") ||
        skip "a control group cannot be made"
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    mmdebstrap --quiet --variant=apt --include="systemd $*" "$release" "$work/system"
    echo '127.0.0.1 localhost' >"$work/system/etc/hosts"
    for machine in "${!addresses[@]}"; do
        echo "${addresses[$machine]} $machine"
    done >>"$work/system/etc/hosts"
    rm -f "$work/system/etc/hostname" "$work/system/etc/resolv.conf"
    say "a minimal system is installed"
}

# The first process of a machine. It leaves the kernel's settings, devices and clock out of reach.
become_machine() {
    set -eu
    cd "$1"
    mkdir changes scratch root
    mount -t overlay overlay -o "lowerdir=$1/../system,upperdir=$1/changes,workdir=$1/scratch" root
    cd root
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs dev
    cp -a /dev/{null,zero,full,random,urandom,tty} dev
    mount --mkdir -t devpts -o ptmxmode=666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    hostname "${1##*/}"
    pivot_root . mnt
    umount --lazy /mnt
    # LoadCredential= relies on shared mounts, which systemd sets up only outside containers.
    mount --make-rshared /
    exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog env -i container=other /lib/systemd/systemd
}

# on MACHINE COMMAND...
on() {
    nsenter --target "${init[$1]}" --mount --net --pid --uts --ipc \
        env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "${@:2}"
}

# beside MACHINE COMMAND...: runs a program of this machine, or a function of common.sh, in its network.
beside() { nsenter --target "${init[$1]}" --net bash -c "$(declare -f redis console); \"\$@\"" - "${@:2}"; }

has_booted() {
    init[$1]=$(pgrep --parent "$2" --exact systemd) &&
        [[ $(on "$1" systemctl is-system-running) =~ running|degraded ]]
}

# boot MACHINE
boot() {
    mkdir "$work/$1" "$cgroups/$1"
    (
        echo "$BASHPID" >"$cgroups/$1/cgroup.procs"
        exec unshare --mount --net --pid --uts --ipc --cgroup --kill-child \
            bash -c "$(declare -f become_machine); become_machine '$work/$1'"
    ) </dev/null &
    launchers+=($!)
    disown
    until_so 60 "$1 has booted" has_booted "$1" $!

    if [ -z "$first_machine" ]; then
        first_machine=$1
        beside "$1" ip link add switch up type bridge
    fi
    beside "$first_machine" ip link add "to-$1" up master switch type veth peer name eth0 netns "${init[$1]}"
    beside "$1" ip address add "${addresses[$1]}/24" dev eth0
    beside "$1" ip link set eth0 up
}

remove_machines() {
    [ -n "$cgroups" ] || return 0
    kill -KILL "${launchers[@]}" 2>/dev/null || true
    until_so 30 "the machines are gone" find "$cgroups" -depth -type d -delete
}
