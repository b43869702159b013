# Runs .ci/run for each change, all tests and a build of the Dockerfile every night, and builds the packages for a tag such as v0.1.5.
name: ci

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    # scripts/test installs Debian's packages. The tests mount file systems and start a Docker Engine, which needs a volume.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /var/tmp
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: actions/setup-node@v5
        with: { node-version: 26 }
      - uses: mamba-org/setup-micromamba@v2
        with: { micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none }
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - if: github.event_name != 'schedule'
        run: .ci/run
      - if: github.event_name == 'schedule'
        run: scripts/test all

  dockerfile:
    if: github.event_name == 'schedule'
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - run: |
          for target in dht redis balancer replica faas scheduler waves loadgen; do
              docker build --build-arg PROFILE=demo --target "$target" --tag image .
              docker run --rm image --version
          done

  packages:
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - name: Compare the tag with the version
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # The programs are linked on Debian 12, so that they also run with its older C library.
      - run: |
          docker run --rm --volume "$PWD:/source" --workdir /source rust:1.100-bookworm bash -ec '
              apt-get update && apt-get install --yes --no-install-recommends debhelper
              git config --global --add safe.directory /source
              scripts/package --only deb,tar'
          sudo chown -R "$USER" target
      - run: rustup default 1.100 && scripts/package --only images,wheel --programs target/dist
      - uses: actions/upload-artifact@v4
        with:
          name: ringwise-${{ github.ref_name }}-${{ runner.arch }}
          path: target/packages
