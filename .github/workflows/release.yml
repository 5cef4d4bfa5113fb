# Makes a release of a tag such as v1.2.3: the files of scripts/release.sh, and the entry of the
# changelog as its notes. Publishes to no registry.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUST: 1.100.1

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - name: Install Rust
        run: rustup toolchain install "$RUST" --profile minimal && rustup default "$RUST"

      - uses: actions/setup-node@v5
        with:
          node-version: 26

      - name: Compare the tag with the manifest
        run: |
          version=$(cargo pkgid --locked dynamokv-cli | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has $version. Tag v$version."
            exit 1
          fi

      # The notes are shown outside the tree, so their relative links get the address of the tag.
      - name: Take the notes from the changelog
        run: |
          version=${GITHUB_REF_NAME#v}
          tree=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME
          mkdir -p target/publish
          awk -v version="$version" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md |
            sed -E "s,\]\(#,](CHANGELOG.md#,g; s,\]\(([^):]+)\),]($tree/\1),g" >target/publish/notes.md
          if ! grep -q . target/publish/notes.md; then
            echo "::error::CHANGELOG.md has no entry for $version. Add one, and move the tag."
            exit 1
          fi

      # The runner has Compose only as a plugin of Docker.
      - name: Install what the tests of the files need
        run: |
          scripts/setup.sh mmdebstrap npm
          printf '#!/bin/sh\nexec docker compose "$@"\n' |
            sudo install /dev/stdin /usr/local/bin/docker-compose

      # A program that is linked on the runner needs a newer glibc than Debian 12 has.
      - name: Build the program on Debian 12
        run: |
          docker run --rm --volume "$PWD:/src:ro" --volume "$RUNNER_TEMP/build:/build" \
            --workdir /src --env CARGO_TARGET_DIR=/build "rust:$RUST-bookworm" \
            sh -c 'scripts/setup.sh && cargo build --release --locked -p dynamokv-cli'

      # The script skips a part that the machine cannot test, but a release needs all parts.
      - name: Make and test the files
        run: |
          scripts/release.sh --program "$RUNNER_TEMP/build/release/dynamokv" \
            --to target/publish/files | tee "$RUNNER_TEMP/log"
          if grep '^NOT COMPLETE' "$RUNNER_TEMP/log"; then exit 1; fi

      - uses: actions/upload-artifact@v5
        with:
          name: release
          path: target/publish

  # A job of its own, so that no build script or test runs with a token that can write.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          name: release

      - name: Flatten the files, since a release has no folders
        working-directory: files
        run: |
          mv crates/* . && rmdir crates
          sed -i 's,  crates/,  ,' SHA256SUMS
          sha256sum --check --quiet SHA256SUMS

      - name: Create the release
        run: |
          gh release create "$GITHUB_REF_NAME" files/* --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "DynamoKV ${GITHUB_REF_NAME#v}" --notes-file notes.md
        env:
          GH_TOKEN: ${{ github.token }}
