# Publishes the image, the Helm chart and the binaries for the tag vVERSION, where scripts/version prints VERSION.
name: release

on:
  push:
    tags: ['v[0-9]+.[0-9]+.[0-9]+']

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY || 'ghcr.io' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: scripts/package check "${GITHUB_REF_NAME#v}"
      - uses: ./.github/actions/toolchains
      - run: .ci/run

  long:
    uses: ./.github/workflows/nightly.yaml

  build:
    needs: [test, long]
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v4
      - name: Log in to the registry
        env:
          TOKEN: ${{ secrets.REGISTRY_TOKEN || github.token }}
        run: docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      - name: Build and push the image, and package its binaries
        run: |
          version=$(scripts/version)
          image=$REGISTRY/${GITHUB_REPOSITORY,,}:$version-$ARCH
          docker build --tag "$image" .
          docker run --rm "$image" thermoctl --version
          container=$(docker create "$image" thermoctl)
          docker cp "$container:/bin" "$RUNNER_TEMP/programs"
          docker cp "$container:/licenses/THIRD-PARTY-NOTICES" "$RUNNER_TEMP/notices"
          NOTICES_FILE=$RUNNER_TEMP/notices scripts/package binaries "$version" "$RUNNER_TEMP/programs" dist
          scripts/test-install archive dist/*.tar.gz
          docker push "$image"
      - uses: actions/upload-artifact@v4
        with:
          name: binaries-${{ matrix.arch }}
          path: dist

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: azure/setup-helm@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: binaries-*
          merge-multiple: true
          path: dist
      - name: Log in to the registry
        env:
          TOKEN: ${{ secrets.REGISTRY_TOKEN || github.token }}
        run: |
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      - name: Publish the multi-platform image, the chart and the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=$(scripts/version)
          repository=$REGISTRY/${GITHUB_REPOSITORY,,}
          docker buildx imagetools create --tag "$repository:$version" "$repository:$version-amd64" "$repository:$version-arm64"
          scripts/package chart "$version" "$repository" dist
          helm push "dist/thermocline-$version.tgz" "oci://$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}/charts"
          (cd dist && sha256sum -- *.tar.gz *.tgz >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --notes-file CHANGELOG.md
