# A tag such as v0.3.0 drafts a release with the packages and the chart, and pushes the images to ghcr.io.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/check.yml

  build:
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the crate's version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Build the packages, for glibc 2.28 whichever the runner has
        run: deploy/package.sh packages
      - name: Install the wheel, and start its daemon from the client
        run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install packages/*.whl ./sdk/python
          IPFS_KIT_PATH=$RUNNER_TEMP/repo "$RUNNER_TEMP/venv/bin/python" -c 'import ipfs_kit_sdk; print(ipfs_kit_sdk.IPFSClient().status())'
      - name: Install the .deb, and run the service and the demo
        run: |
          sudo apt-get install -y ./packages/*.deb
          sudo systemctl start ipfs-kit
          sudo -Hu ipfs-kit ipfs-kit status
          sudo systemctl stop ipfs-kit
          ipfs-kit demo --exit
      - name: Build the images, and start a cluster of them
        env:
          IPFS_KIT_WORKER_IMAGE: ipfs-kit-worker
        run: |
          docker build -t ipfs-kit -t "ipfs-kit:$ARCH" packages/image
          docker build -t ipfs-kit-worker -t "ipfs-kit-worker:$ARCH" -f deploy/image/worker.Dockerfile packages/image
          docker save -o "packages/$ARCH.image" "ipfs-kit:$ARCH" "ipfs-kit-worker:$ARCH"
          deploy/secrets.sh deploy/compose/secrets
          docker compose -f deploy/compose/compose.yaml up --wait
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: packages/*.*

  publish:
    needs: [check, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v5
        with:
          path: packages
          merge-multiple: true
      - name: Push the images
        run: |
          docker login ghcr.io -u "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for arch in amd64 arm64; do
            docker load -i "packages/$arch.image"
          done
          for suffix in "" -worker; do
            image=ghcr.io/${GITHUB_REPOSITORY,,}$suffix:${GITHUB_REF_NAME#v}
            for arch in amd64 arm64; do
              docker tag "ipfs-kit$suffix:$arch" "$image-$arch"
              docker push "$image-$arch"
            done
            docker buildx imagetools create -t "$image" "$image-amd64" "$image-arm64"
          done
      - name: Draft the release
        working-directory: packages
        run: |
          helm package ../deploy/helm/ipfs-kit --version "${GITHUB_REF_NAME#v}" --app-version "${GITHUB_REF_NAME#v}"
          python3 -m pip wheel --no-deps ../sdk/python
          files=(*.whl *.tar.gz *.deb *.tgz)
          sha256sum "${files[@]}" >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file ../CHANGELOG.md "${files[@]}" SHA256SUMS
