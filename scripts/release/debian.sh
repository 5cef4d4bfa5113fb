#!/usr/bin/env bash
# Makes the Debian package from the files of tree.sh. SOURCE_DATE_EPOCH is its time, and DEBEMAIL
# the address of its maintainer.
#
#   scripts/release/debian.sh TREE VERSION FOLDER
set -euo pipefail
sources=$(dirname "$0")/../../deploy/debian
# For dpkg, a version with a tilde comes before the one without.
version=${2/-/\~}
maintainer="The DynamoKV authors <${DEBEMAIL:-authors@dynamokv.invalid}>"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
package=$work/debian/dynamokv
doc=usr/share/doc/dynamokv

install -D --target-directory "$package/DEBIAN" "$sources"/{postinst,prerm,postrm}
cp -r "$1" "$package/usr"
static=$(cat "$sources/control")
folder=$(realpath "$3")
cd "$package"

sed -i 's,/usr/local/bin/,/usr/bin/,' usr/lib/systemd/system/*
mv usr/share/zsh/{site-functions,vendor-completions}
# postinst copies these to /etc. As conffiles, dpkg would offer to replace a member's settings.
mkdir -p etc/dynamokv
cp -r "$doc/examples" usr/share/dynamokv

rm "$doc/LICENSE-APACHE"
cat - "$doc/LICENSE-MIT" >"$doc/copyright" <<EOF
DynamoKV is under the Apache License 2.0 (/usr/share/common-licenses/Apache-2.0) or the licence
below, at your option. DEPENDENCIES.txt has the licences of the libraries in the program.

EOF
rm "$doc/LICENSE-MIT"
cat >"$doc/changelog" <<EOF
dynamokv ($version) unstable; urgency=medium

  * Release $version.

 -- $maintainer  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
EOF
gzip --best --no-name "$doc/changelog" usr/share/man/man1/*

find usr -type f | LC_ALL=C sort | xargs md5sum >DEBIAN/md5sums
# dpkg-shlibdeps runs only in a source package.
touch ../control
libraries=$(cd "$work" && dpkg-shlibdeps -O "$package/usr/bin/dynamokv")
cat >DEBIAN/control <<EOF
$static
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: $maintainer
Installed-Size: $(du --summarize --apparent-size --block-size 1K --exclude DEBIAN | cut -f 1)
Depends: ${libraries#shlibs:Depends=}, systemd | systemd-sysusers
EOF
dpkg-deb --root-owner-group -Z"${DPKG_DEB_COMPRESSOR_TYPE:-xz}" -z2 --build . "$folder" >/dev/null
