name: CI
on: [push, pull_request]
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: rustup update stable
      - run: .ci/run

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup update stable
      # The usual limit is 256 open files, and the usual temporary folder is behind a symbolic link.
      - run: ulimit -n 10240 && TMPDIR=$RUNNER_TEMP cargo test --locked
      - run: .ci/smoke target/debug/synod
      - run: target/debug/synod chaos --rounds 5 --seed 1

  # The tests run members, which Windows refuses.
  windows:
    runs-on: windows-latest
    timeout-minutes: 40
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - run: rustup update stable
      - run: cargo build --locked --release
      - run: .ci/smoke target/release/synod.exe
      - run: target/release/synod.exe prove

  # The explorer without a server. The repository's settings must name GitHub Actions as the source of its pages.
  pages:
    if: github.event_name == 'push' && github.ref == 'refs/heads/main'
    needs: linux
    runs-on: ubuntu-latest
    timeout-minutes: 30
    concurrency: pages
    permissions:
      contents: read
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.publish.outputs.page_url }}
    steps:
      - uses: actions/checkout@v7
      - run: rustup update stable
      - run: .ci/page site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: site
      - id: publish
        uses: actions/deploy-pages@v5
