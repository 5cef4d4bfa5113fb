#!/usr/bin/env bash
# Makes the files of a release from a clean checkout, and runs the main job from each. Publishes
# nothing. It needs Debian or a relative, and root or sudo for the tests of package and image.
#
#   scripts/release.sh [--to FOLDER] [--program PATH] [--allow-dirty] [PART...]
#
#   PART            licences, archive, debian, image, crates or clients; all by default
#   --to FOLDER     empty, or with an earlier release, which is replaced; target/dist by default
#   --program PATH  a program with the default features, in place of a new build
#   --allow-dirty   accepts changes that are not committed
set -euo pipefail
umask 022

usage() { sed -n '2,/^set/{s/^# \?//p}' "$0" >&2; exit 2; }
refuse() { echo "release: $*" >&2; exit 1; }
step() { printf '\n== release: %s (%ss)\n' "$1" "$SECONDS"; }

all=(licences archive debian image crates clients)
parts=() to='' program='' allow_dirty=''
while [ $# -gt 0 ]; do
    case $1 in
        --to) [ $# -gt 1 ] || usage; to=$(realpath --canonicalize-missing "$2"); shift ;;
        --program) [ $# -gt 1 ] || usage; program=$(realpath --canonicalize-existing "$2"); shift ;;
        --allow-dirty) allow_dirty=yes ;;
        *) [[ " ${all[*]} " == *" $1 "* ]] || usage; parts+=("$1") ;;
    esac
    shift
done
[ ${#parts[@]} -gt 0 ] || parts=("${all[@]}")
cd "$(dirname "$0")/.."
to=${to:-$PWD/target/dist}

changes=$(git status --porcelain --untracked-files=normal)
[ -z "$changes" ] || [ -n "$allow_dirty" ] ||
    refuse "the checkout differs from its commit; commit or remove these changes:"$'\n'"$changes"
[ ! -e "$to" ] || [ -z "$(ls -A "$to")" ] || [ -f "$to/SHA256SUMS" ] ||
    refuse "$to has files that are no release; name an empty folder"

version=$(cargo pkgid --locked dynamokv-cli | sed 's/.*[#@]//')
committed=$(git log -1 --format=%ct)
name=dynamokv-$version-linux-$(uname -m)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/$name
# Files get to their folder only when all have passed.
dist=$work/dist
mkdir "$dist"

if [ -z "$program" ]; then
    step "the program"
    scripts/setup.sh c++ libclang
    cargo build --release --locked -p dynamokv-cli
    program=${CARGO_TARGET_DIR:-target}/release/dynamokv
fi
! ldd "$program" | grep librocksdb >&2 ||
    refuse "$program links the prebuilt RocksDB of the tests; leave out --program"
said=$("$program" --version)
[ "$said" = "dynamokv $version" ] || refuse "$program is $said, the checkout is $version; build it anew"

step "the files of an installation"
scripts/release/tree.sh "$program" "$tree"
doc=$tree/share/doc/dynamokv
install --mode 644 "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$doc/DEPENDENCIES-rust.html"
scripts/release/licences.py >"$doc/DEPENDENCIES.txt"

# Exit code 77: this machine cannot run the test, which has said why.
unchecked=()
may_skip() { "${@:2}" || { [ $? -eq 77 ] || exit 1; unchecked+=("$1"); }; }

for part in "${parts[@]}"; do
    step "$part"
    case $part in
        licences)
            cp "$doc/DEPENDENCIES.txt" "$dist/$name-dependencies.txt"
            ;;
        archive)
            tar --create --directory "$work" --sort=name --owner=root:0 --group=root:0 \
                --mtime="@$committed" "$name" | gzip --no-name >"$dist/$name.tar.gz"
            tests/release/archive.sh "$dist/$name.tar.gz"
            ;;
        debian)
            SOURCE_DATE_EPOCH=$committed scripts/release/debian.sh "$tree" "$version" "$dist"
            may_skip "the Debian package was made, but not installed" tests/release/debian.sh "$dist"/*.deb
            ;;
        image)
            may_skip "the image was not made, or not tested" tests/release/docker.sh "$tree/bin/dynamokv" "$dist/$name-image.tar.gz"
            ;;
        crates)
            scripts/release/crates.sh "$dist/crates"
            tests/embedding/programs.sh packages "$dist/crates"
            ;;
        clients)
            SOURCE_DATE_EPOCH=$committed tests/clients/packages.py "$tree/bin/dynamokv" --to "$dist"
            ;;
    esac
done

step "checksums"
(cd "$dist" && find . -type f -printf '%P\n' | LC_ALL=C sort | xargs --no-run-if-empty sha256sum) >"$work/SHA256SUMS"
mkdir -p "$to"
cd "$to"
[ ! -f SHA256SUMS ] || cut -d ' ' -f 3- SHA256SUMS | xargs --no-run-if-empty rm -f --
cp -r "$dist/." "$work/SHA256SUMS" .
[ ! -s SHA256SUMS ] || sha256sum --check --quiet SHA256SUMS
echo "$to:"
du --summarize --apparent-size --human-readable -- *
for gap in "${unchecked[@]}"; do echo "NOT COMPLETE: $gap"; done
