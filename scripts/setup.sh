#!/bin/sh
# Checks that programs are there, and names the command that installs the missing ones.
#
#   scripts/setup.sh PROGRAM...   only checks, unless the variable CI is set: then it installs them
#   scripts/setup.sh              installs c++ and libclang, which the build of RocksDB needs
set -eu

PATH=$PATH:/usr/sbin
may_install=${CI:-}
if [ $# -eq 0 ]; then
    may_install=yes
    set -- c++ libclang
fi

has() {
    command -v "$1" >/dev/null 2>&1
}

has_libclang() {
    for folder in "${LIBCLANG_PATH:-}" /usr/lib /usr/lib64 /usr/lib/*-linux-gnu /usr/local/lib \
        /usr/lib/llvm*/lib /usr/lib64/llvm*/lib /opt/homebrew/opt/llvm/lib /usr/local/opt/llvm/lib \
        /Library/Developer/CommandLineTools/usr/lib; do
        [ -n "$folder" ] || continue
        for file in "$folder"/libclang.so* "$folder"/libclang-*.so* "$folder"/libclang.dylib; do
            case "$file" in */libclang-cpp*) continue ;; esac # a different library
            [ -e "$file" ] && return 0
        done
    done
    return 1
}

is_there() {
    case $1 in
        libclang) has_libclang ;;
        c++) has c++ || has g++ || has clang++ ;;
        *) has "$1" ;;
    esac
}

# Prints the package of the program $1 for the package manager $2.
package() {
    case $1:$2 in
        c++:apt-get) echo g++ ;;
        c++:apk) echo g++ musl-dev ;;
        c++:pacman) echo base-devel ;;
        c++:brew) echo gcc ;;
        c++:*) echo gcc-c++ ;;
        libclang:apt-get) echo libclang-dev ;;
        libclang:apk) echo clang-dev ;;
        libclang:pacman) echo clang ;;
        libclang:brew) echo llvm ;;
        libclang:*) echo clang-devel ;;
        ip:dnf) echo iproute ;;
        ip:*) echo iproute2 ;;
        redis-server:apt-get) echo redis-server ;;
        redis-server:*) echo redis ;;
        npm:brew) echo node ;;
        timeout:*) echo coreutils ;;
        *) echo "$1" ;;
    esac
}

# Prints the command that installs the program $1, or nothing without a known package manager.
installation() {
    if [ "$1" = cargo-nextest ]; then
        echo "cargo install --locked cargo-nextest@0.9.143"
        return
    fi

    sudo='sudo '
    [ "$(id -u)" -ne 0 ] || sudo=
    for manager in apt-get dnf pacman zypper apk brew; do
        has "$manager" || continue
        case $manager in
            apt-get) install="${sudo}apt-get update -qq && ${sudo}apt-get install -y -qq --no-install-recommends" ;;
            dnf) install="${sudo}dnf install -y -q" ;;
            pacman) install="${sudo}pacman -S --needed --noconfirm" ;;
            zypper) install="${sudo}zypper --non-interactive install" ;;
            apk) install="${sudo}apk add --quiet" ;;
            brew) install="brew install" ;;
        esac
        echo "$install $(package "$1" "$manager")"
        return
    done
}

status=0
for program; do
    ! is_there "$program" || continue

    command=$(installation "$program")
    if [ -n "$may_install" ] && [ -n "$command" ]; then
        echo "setup: $command" >&2
        sh -c "$command" >&2
    else
        echo "not checked: $program is missing; install it${command:+ with: $command}" >&2
        status=1
    fi
done
exit $status
