name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  # Each kind of machine builds its own programs, because the profile needs to run them.
  programs:
    strategy:
      matrix:
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - run: rustup update stable && rustup component add llvm-tools
      - run: test "v$(cargo pkgid --package synod | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - run: packaging/package --pgo dist && rm dist/SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.machine }}
          path: dist

  # The release stays a draft until somebody publishes it.
  release:
    needs: programs
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - run: rustup update stable
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - run: packaging/image --from dist dist
      - run: cd dist && sha256sum synod* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." dist/*
        env:
          GH_TOKEN: ${{ github.token }}
