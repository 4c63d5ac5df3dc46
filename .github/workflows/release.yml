# Publishes a tag such as v1.2.3. CONTRIBUTING.md, "Release", says what must be set up once.
# Nothing is published before everything is tested and built.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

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
    env:
      VERSION: ${{ needs.check.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.13"
      - name: Build and try the sdist and the pure wheel
        run: |
          python -m pip install build twine
          python -m build
          twine check --strict dist/*
          python -m pip install "dist/klamm-$VERSION-py3-none-any.whl"
          python -I tests/packaging/builds/check_install.py pure
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: package-source
          path: dist/

  build-wheels:
    needs: build-sdist
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: package-source
          path: dist
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.13"
      - name: Compile and try the wheels, as pyproject.toml says
        run: |
          python -m pip install "cibuildwheel~=4.2"
          python -m cibuildwheel --output-dir wheels dist/*.tar.gz
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: package-${{ matrix.runner }}
          path: wheels/

  # Each processor has a runner of its own: under emulation, the compiler is too slow.
  build-image:
    needs: check
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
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
          docker save --output "$ARCH.tar" "klamm:$ARCH"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: image-${{ matrix.arch }}
          path: ${{ matrix.arch }}.tar

  build-chart:
    needs: check
    runs-on: ubuntu-24.04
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
          helm template events chart/*.tgz | grep -F "image: $IMAGE:$VERSION"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: chart
          path: chart/

  build-site:
    needs: check
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.13"
      - run: make docs
      - uses: actions/upload-pages-artifact@v5
        with:
          path: build/site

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
          python-version: "3.13"
      # Unlike in .ci/run, this fails if there are no advisories to read.
      - run: make dev && .venv/bin/python tests/packaging/dependencies/audit.py

  publish-package:
    needs: [tests, audit, build-sdist, build-wheels, build-image, build-chart, build-site]
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      id-token: write # trusted publishing: there is no token to keep
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: package-*
          merge-multiple: true
          path: dist
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2

  publish-image-and-chart:
    needs: [check, publish-package]
    runs-on: ubuntu-24.04
    permissions:
      packages: write
    env:
      CHART: ${{ needs.check.outputs.chart }}
      IMAGE: ${{ needs.check.outputs.image }}
      VERSION: ${{ needs.check.outputs.version }}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: "{image-*,chart}"
          merge-multiple: true
      - name: Log in
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
      - name: Push
        run: |
          for arch in amd64 arm64; do
            docker load --input "$arch.tar"
            docker tag "klamm:$arch" "$IMAGE:$VERSION-$arch"
            docker push "$IMAGE:$VERSION-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE:$VERSION" --tag "$IMAGE:latest" "$IMAGE:$VERSION"-{amd64,arm64}
          helm push "klamm-$VERSION.tgz" "$CHART"

  publish-site:
    needs: publish-package
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@v5

  publish-notes:
    needs: [publish-image-and-chart, publish-site]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Make the release on GitHub
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          python3 deploy/release/publication.py "$GITHUB_REF_NAME" --notes > notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes-file notes.md
