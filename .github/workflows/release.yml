# Publishes a tag such as v1.2.3. docs/contributing/releases.md says what must be set up once.
# Nothing is published before everything is tested and built.
#
# Any job of a run can add or replace artifacts, and those that test run packages that are not locked. So the jobs that
# build install only locked packages, and give out a digest of their files. Other jobs cannot change a job's outputs.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  # Prints one digest for the names and contents of the files in the current folder.
  DIGEST: export LC_ALL=C; shasum -a 256 -- * | shasum -a 256 | cut -c 1-64

concurrency:
  group: release

jobs:
  check:
    runs-on: ubuntu-24.04
    outputs:
      version: ${{ steps.publication.outputs.version }}
      image: ${{ steps.publication.outputs.image }}
      chart: ${{ steps.publication.outputs.chart }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - name: Check the tag, the addresses and the changelog
        id: publication
        run: python3 deploy/release/publication.py "$GITHUB_REF_NAME" >> "$GITHUB_OUTPUT"

  tests:
    needs: check
    uses: ./.github/workflows/tests.yml
    with:
      full: true

  build-sdist:
    needs: check
    runs-on: ubuntu-24.04
    outputs:
      digest: ${{ steps.digest.outputs.digest }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - name: Build the sdist and the pure wheel
        run: |
          python -m pip install --require-hashes -r deploy/release/tool-requirements.txt
          python -m build --no-isolation
          twine check --strict dist/*
      - id: digest
        run: echo "digest=$(cd dist && sh -c "$DIGEST")" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: package-source
          path: dist/

  build-wheels:
    needs: build-sdist
    strategy:
      matrix:
        include:
          - { system: linux-amd64, runner: ubuntu-24.04 }
          - { system: linux-arm64, runner: ubuntu-24.04-arm }
          - { system: macos-amd64, runner: macos-15-intel }
          - { system: macos-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    outputs:
      linux-amd64: ${{ steps.digest.outputs.linux-amd64 }}
      linux-arm64: ${{ steps.digest.outputs.linux-arm64 }}
      macos-amd64: ${{ steps.digest.outputs.macos-amd64 }}
      macos-arm64: ${{ steps.digest.outputs.macos-arm64 }}
    env:
      SYSTEM: ${{ matrix.system }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-source
          path: dist
      - env:
          EXPECTED: ${{ needs.build-sdist.outputs.digest }}
        run: test "$(cd dist && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - name: Compile the wheels, as pyproject.toml says
        env:
          CIBW_BEFORE_BUILD: python -m pip install --require-hashes -r {package}/deploy/image/compile-requirements.txt
          CIBW_BUILD_FRONTEND: "pip; args: --no-build-isolation"
          CIBW_TEST_SKIP: "*" # see try-wheels
        run: |
          python -m pip install --require-hashes -r deploy/release/tool-requirements.txt
          python -m cibuildwheel --output-dir wheels dist/*.tar.gz
      - id: digest
        run: echo "$SYSTEM=$(cd wheels && sh -c "$DIGEST")" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: package-${{ matrix.system }}
          path: wheels/

  # A job of its own, because it installs the newest dependencies, as users do.
  try-wheels:
    needs: build-wheels
    strategy:
      matrix:
        python: ["3.14", "3.15"]
        wheel:
          - { system: linux-amd64, runner: ubuntu-24.04, build: compiled }
          - { system: linux-arm64, runner: ubuntu-24.04-arm, build: compiled }
          - { system: macos-amd64, runner: macos-15-intel, build: compiled }
          - { system: macos-arm64, runner: macos-15, build: compiled }
          - { system: source, runner: ubuntu-24.04, build: pure }
    runs-on: ${{ matrix.wheel.runner }}
    env:
      BUILD: ${{ matrix.wheel.build }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-${{ matrix.wheel.system }}
          path: wheels
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: ${{ matrix.python }}
      - run: |
          python -m pip download --no-index --no-deps --only-binary klamm --find-links wheels --dest chosen klamm
          python -m pip install --prefer-binary chosen/*.whl
          python -I tests/packaging/builds/check_install.py "$BUILD"

  # Each processor has a runner of its own: under emulation, the compiler is too slow.
  build-image:
    needs: check
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    outputs:
      amd64: ${{ steps.digest.outputs.amd64 }}
      arm64: ${{ steps.digest.outputs.arm64 }}
    env:
      ARCH: ${{ matrix.arch }}
      VERSION: ${{ needs.check.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build and try the image
        run: |
          docker build --pull --file deploy/image/Dockerfile --tag "klamm:$ARCH" --build-arg "KLAMM_VERSION=$VERSION" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
          docker run --detach --name node "klamm:$ARCH"
          docker exec node klamm status --wait
          test "$(docker exec node klamm --version)" = "klamm $VERSION (compiled)"
          mkdir image && docker save --output image/image.tar "klamm:$ARCH"
      - id: digest
        run: echo "$ARCH=$(cd image && sh -c "$DIGEST")" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: image-${{ matrix.arch }}
          path: image/

  build-chart:
    needs: check
    runs-on: ubuntu-24.04
    outputs:
      digest: ${{ steps.digest.outputs.digest }}
    env:
      IMAGE: ${{ needs.check.outputs.image }}
      VERSION: ${{ needs.check.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build the chart, with the image of this release
        run: |
          sed -i "s|^  repository: klamm$|  repository: $IMAGE|" deploy/helm/klamm/values.yaml
          helm package deploy/helm/klamm --version "$VERSION" --app-version "$VERSION" --destination chart
          helm template events chart/*.tgz --set security.open=true | grep -F "image: \"$IMAGE:$VERSION\""
      - id: digest
        run: echo "digest=$(cd chart && sh -c "$DIGEST")" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: chart
          path: chart/

  # A job of its own, because the action downloads its scanner, which must not be able to change what is published.
  list-contents:
    needs: [check, build-image, build-chart]
    runs-on: ubuntu-24.04
    outputs:
      digest: ${{ steps.digest.outputs.digest }}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: image-amd64
          path: amd64
      - env:
          EXPECTED: ${{ needs.build-image.outputs.amd64 }}
        run: test "$(cd amd64 && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: image-arm64
          path: arm64
      - env:
          EXPECTED: ${{ needs.build-image.outputs.arm64 }}
        run: test "$(cd arm64 && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: chart
          path: chart
      - env:
          EXPECTED: ${{ needs.build-chart.outputs.digest }}
        run: test "$(cd chart && sh -c "$DIGEST")" = "$EXPECTED"
      - run: mkdir contents unpacked && tar --extract --file chart/*.tgz --directory unpacked
      - uses: anchore/sbom-action@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
        with:
          image: docker-archive:amd64/image.tar
          output-file: contents/amd64.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - uses: anchore/sbom-action@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
        with:
          image: docker-archive:arm64/image.tar
          output-file: contents/arm64.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - uses: anchore/sbom-action@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
        env:
          SYFT_FILE_METADATA_SELECTION: all # a chart has files, and no packages
          SYFT_SOURCE_NAME: klamm
          SYFT_SOURCE_VERSION: ${{ needs.check.outputs.version }}
        with:
          path: unpacked/klamm
          output-file: contents/chart.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - id: digest
        run: echo "digest=$(cd contents && sh -c "$DIGEST")" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: contents
          path: contents/

  build-site:
    needs: check
    runs-on: ubuntu-24.04
    outputs:
      digest: ${{ steps.digest.outputs.digest }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - name: Build the site
        run: |
          python -m venv .venv
          .venv/bin/pip install --require-hashes --only-binary :all: -r deploy/release/site-requirements.txt
          make --assume-old=.venv/.docs site
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          path: build/site
      - run: mkdir packed && cp "$RUNNER_TEMP/artifact.tar" packed # what that action has uploaded
      - id: digest
        run: echo "digest=$(cd packed && sh -c "$DIGEST")" >> "$GITHUB_OUTPUT"

  audit:
    needs: check
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      # Unlike in .ci/run, this fails if there are no advisories to read.
      - run: make dev && .venv/bin/python tests/packaging/dependencies/audit.py

  publish-package:
    needs: [tests, audit, build-sdist, build-wheels, try-wheels, build-image, build-chart, list-contents, build-site]
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      id-token: write # trusted publishing: there is no token to keep
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-source
          path: dist
      - env:
          EXPECTED: ${{ needs.build-sdist.outputs.digest }}
        run: test "$(cd dist && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-linux-amd64
          path: wheels/linux-amd64
      - env:
          EXPECTED: ${{ needs.build-wheels.outputs.linux-amd64 }}
        run: test "$(cd wheels/linux-amd64 && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-linux-arm64
          path: wheels/linux-arm64
      - env:
          EXPECTED: ${{ needs.build-wheels.outputs.linux-arm64 }}
        run: test "$(cd wheels/linux-arm64 && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-macos-amd64
          path: wheels/macos-amd64
      - env:
          EXPECTED: ${{ needs.build-wheels.outputs.macos-amd64 }}
        run: test "$(cd wheels/macos-amd64 && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-macos-arm64
          path: wheels/macos-arm64
      - env:
          EXPECTED: ${{ needs.build-wheels.outputs.macos-arm64 }}
        run: test "$(cd wheels/macos-arm64 && sh -c "$DIGEST")" = "$EXPECTED"
      - run: mv wheels/*/* dist
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2

  publish-image-and-chart:
    needs: [check, build-image, build-chart, list-contents, publish-package]
    runs-on: ubuntu-24.04
    permissions:
      packages: write
      attestations: write
      id-token: write # Sigstore signs with the identity of this workflow: there is no key to keep
    env:
      CHART: ${{ needs.check.outputs.chart }}
      IMAGE: ${{ needs.check.outputs.image }}
      VERSION: ${{ needs.check.outputs.version }}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: image-amd64
          path: amd64
      - env:
          EXPECTED: ${{ needs.build-image.outputs.amd64 }}
        run: test "$(cd amd64 && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: image-arm64
          path: arm64
      - env:
          EXPECTED: ${{ needs.build-image.outputs.arm64 }}
        run: test "$(cd arm64 && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: chart
          path: chart
      - env:
          EXPECTED: ${{ needs.build-chart.outputs.digest }}
        run: test "$(cd chart && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: contents
          path: contents
      - env:
          EXPECTED: ${{ needs.list-contents.outputs.digest }}
        run: test "$(cd contents && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: sigstore/cosign-installer@cad07c2e89fa2edd6e2d7bab4c1aa38e53f76003 # v4.1.1
      - name: Log in
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
      - name: Push
        id: push
        shell: bash # with pipefail
        run: |
          digest_of() { docker buildx imagetools inspect "$1" --format '{{json .Manifest}}' | jq --exit-status --raw-output .digest; }
          for arch in amd64 arm64; do
            docker load --input "$arch/image.tar"
            docker tag "klamm:$arch" "$IMAGE:$VERSION-$arch"
            docker push "$IMAGE:$VERSION-$arch"
            digest=$(digest_of "$IMAGE:$VERSION-$arch")
            echo "$arch=$digest" >> "$GITHUB_OUTPUT"
          done
          docker buildx imagetools create --tag "$IMAGE:$VERSION" --tag "$IMAGE:latest" "$IMAGE:$VERSION"-{amd64,arm64}
          image_digest=$(digest_of "$IMAGE:$VERSION")
          helm push "chart/klamm-$VERSION.tgz" "$CHART" 2>&1 | tee pushed.txt
          chart_digest=$(grep --only-matching 'sha256:[0-9a-f]*' pushed.txt)
          {
            echo "image=$image_digest"
            echo "chart=$chart_digest"
            echo "chart-name=${CHART#oci://}/klamm"
          } >> "$GITHUB_OUTPUT"
      - name: Sign
        env:
          PUSHED_IMAGE: ${{ env.IMAGE }}@${{ steps.push.outputs.image }}
          PUSHED_CHART: ${{ steps.push.outputs.chart-name }}@${{ steps.push.outputs.chart }}
        run: |
          cosign sign --yes --recursive "$PUSHED_IMAGE"
          cosign sign --yes "$PUSHED_CHART"
      - name: Attest where the image was built
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.push.outputs.image }}
          push-to-registry: true
          create-storage-record: false
      - name: Attest where the chart was built
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.push.outputs.chart-name }}
          subject-digest: ${{ steps.push.outputs.chart }}
          push-to-registry: true
          create-storage-record: false
      - name: Attest the contents of the image for amd64
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.push.outputs.amd64 }}
          sbom-path: contents/amd64.spdx.json
          push-to-registry: true
          create-storage-record: false
      - name: Attest the contents of the image for arm64
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.push.outputs.arm64 }}
          sbom-path: contents/arm64.spdx.json
          push-to-registry: true
          create-storage-record: false
      - name: Attest the contents of the chart
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.push.outputs.chart-name }}
          subject-digest: ${{ steps.push.outputs.chart }}
          sbom-path: contents/chart.spdx.json
          push-to-registry: true
          create-storage-record: false

  publish-site:
    needs: [build-site, publish-package]
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: github-pages
          path: packed
      - env:
          EXPECTED: ${{ needs.build-site.outputs.digest }}
        run: test "$(cd packed && sh -c "$DIGEST")" = "$EXPECTED"
      - uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0

  publish-notes:
    needs: [publish-image-and-chart, publish-site]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - name: Make the release on GitHub
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          python3 deploy/release/publication.py "$GITHUB_REF_NAME" --notes > notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes-file notes.md
