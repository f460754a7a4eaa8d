# Builds and publishes a release when a tag such as v0.3.0 is pushed: the packages as a GitHub
# release, the image and the Helm chart in the GitHub container registry, the packages for Python and
# TypeScript on PyPI and npm, and the manual on GitHub Pages.
#
# This workflow has not run yet. See docs/internals/releasing.md.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  ledger:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The entries name earlier commits.
          persist-credentials: false

      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"

      - name: Check that every long run has passed on this code
        run: scripts/test --ledger

  # Compiles third-party code, so it cannot write anything.
  build:
    needs: ledger
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    permissions:
      contents: read
    container:
      # Debian 12 determines the oldest glibc that the programs support.
      image: rust:1.100-bookworm
      # mmdebstrap and buildah mount file systems.
      options: --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - name: Check that the tag is the version of the programs, the chart and the client packages
        run: |
          version="${GITHUB_REF_NAME#v}"
          grep -Fx "version = \"$version\"" Cargo.toml
          grep -Fx "version = \"$version\"" sql/Cargo.toml
          grep -Fx "version: $version" deploy/helm/annals/Chart.yaml
          grep -Fx "appVersion: $version" deploy/helm/annals/Chart.yaml
          grep -Fx "version = \"$version\"" clients/python/pyproject.toml
          grep -Fx "  \"version\": \"$version\"," clients/typescript/package.json

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - name: Install Python and Node.js
        run: |
          micromamba create --yes --prefix /opt/languages --channel conda-forge python=3.15 nodejs=26
          echo /opt/languages/bin >>"$GITHUB_PATH"

      - name: Build the packages and the image
        run: |
          git config --global --add safe.directory "$PWD"
          scripts/release

      # The next job writes one list of checksums for both architectures.
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.architecture }}
          path: target/dist/annals*
          if-no-files-found: error

  clients-and-manual:
    needs: ledger
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"

      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false

      - name: Build the client packages and the manual
        run: |
          scripts/client-packages target/dist
          scripts/book

      - uses: actions/upload-artifact@v4
        with:
          name: dist-clients
          path: target/dist/annals*
          if-no-files-found: error

      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/book

  publish:
    needs: [build, clients-and-manual]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # the release
      packages: write # the image and the chart
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist

      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0

      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"
          echo "VERSION=${GITHUB_REF_NAME#v}" >>"$GITHUB_ENV"

      - name: Publish the image for both architectures
        run: |
          image="$REGISTRY/annals:$VERSION"
          for pair in x86_64:amd64 aarch64:arm64; do
            docker load --input "dist/annals-$VERSION-linux-${pair%:*}.image.tar.gz"
            docker tag "annals/annals:$VERSION" "$image-${pair#*:}"
            docker push "$image-${pair#*:}"
          done
          docker manifest create "$image" "$image-amd64" "$image-arm64"
          docker manifest push "$image"

      - name: Publish the chart, with that image as its default
        run: |
          sed -i "s,repository: annals/annals$,repository: $REGISTRY/annals,; /The image is not published yet/d" deploy/helm/annals/values.yaml
          grep -F "repository: $REGISTRY/annals" deploy/helm/annals/values.yaml
          helm package deploy/helm/annals --destination dist
          helm push "dist/annals-$VERSION.tgz" "oci://$REGISTRY/charts"

      - name: Publish the packages and the manifests
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          for file in deploy/k8s/dist/*.yaml; do
            sed "s,image: annals/annals:,image: $REGISTRY/annals:," "$file" >"dist/${file##*/}"
          done
          (cd dist && sha256sum annals* >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Annals $VERSION" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."

  # A version on PyPI or npm can never be replaced, so these come last.
  pypi:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      id-token: write # trusted publishing
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist

      - name: Select the wheels
        run: mkdir wheels && mv dist/*.whl wheels

      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: wheels

  npm:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: npm
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist

      - name: Publish the packages, each after its dependencies
        env:
          TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          registry="$(npm config get registry)"
          npm config set "${registry#*:}:_authToken" "$TOKEN"
          for package in annals-server-linux-x64 annals-server-linux-arm64 annals-server annals-client; do
            npm publish "./dist/$package-${GITHUB_REF_NAME#v}.tgz"
          done

  manual:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: github-pages
    permissions:
      id-token: write
      pages: write
    steps:
      - uses: actions/deploy-pages@v4
