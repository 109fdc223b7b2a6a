name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml
    with:
      release: true

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version of everything
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -Fx "version = \"$version\"" Cargo.toml
          grep -Fx "version: $version" deploy/helm/almandine/Chart.yaml
          grep -Fx "appVersion: $version" deploy/helm/almandine/Chart.yaml
          grep -Fx "## $version" CHANGELOG.md
      - run: rustup default 1.100 && sudo apt-get update && sudo apt-get install -y redis-tools
      - run: deploy/package && deploy/smoke-test target/*-linux-gnu/dist/almandine
      - name: Build the images
        run: |
          docker build -f deploy/Containerfile --build-arg "SOURCE_COMMIT=$GITHUB_SHA" -t "almandine:$(uname -m)" .
          docker run --rm "almandine:$(uname -m)" --version
          drop_in=almandine:drop-in-$(uname -m)
          docker build -f deploy/drop-in/Containerfile --build-arg "MINIMAL=almandine:$(uname -m)" -t "$drop_in" deploy/drop-in
          docker run -d --name drop-in "$drop_in" redis-server --appendonly yes
          timeout 60 sh -c 'until docker exec drop-in redis-cli -e ping; do sleep 1; done'
          docker stop drop-in
          docker save -o "target/package/$(uname -m).image" "almandine:$(uname -m)" "$drop_in"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/package

  ports:
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: windows-latest, target: x86_64-pc-windows-gnu, name: windows-x86_64, suffix: .exe }
          - { runner: macos-latest, target: aarch64-apple-darwin, name: macos-aarch64 }
          - { runner: macos-15-intel, target: x86_64-apple-darwin, name: macos-x86_64 }
    runs-on: ${{ matrix.runner }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.100-${{ matrix.target }} && cargo build --profile dist --locked
      - run: .ci/port target/dist/almandine${{ matrix.suffix }}
      - name: Build the archive
        run: |
          name=almandine-${GITHUB_REF_NAME#v}-${{ matrix.name }}
          mkdir "$name"
          cp target/dist/almandine${{ matrix.suffix }} LICENSE README.md CHANGELOG.md "$name"
          cp node/lua/vendor/lua-5.1.5/COPYRIGHT "$name/copyright.lua"
          cp "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$name/copyright.rust.html"
          deploy/licenses ${{ matrix.target }} >"$name/copyright.third-party"
          tar -czf "$name.tar.gz" "$name"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}
          path: almandine-*.tar.gz

  publish:
    needs: [test, build, ports]
    # The ports are experimental, so one that fails is only left out.
    if: ${{ !cancelled() && needs.test.result == 'success' && needs.build.result == 'success' }}
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: release
          merge-multiple: true
      - name: Publish the images, the chart and the packages
        working-directory: release
        run: |
          version=${GITHUB_REF_NAME#v} repository=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io -u "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for machine in x86_64 aarch64; do
            docker load -i $machine.image
            docker tag almandine:$machine "$repository:$version-$machine"
            docker push "$repository:$version-$machine"
            docker tag almandine:drop-in-$machine "$repository:$version-drop-in-$machine"
            docker push "$repository:$version-drop-in-$machine"
          done
          docker buildx imagetools create -t "$repository:$version-drop-in" -t "$repository:drop-in" "$repository:$version-drop-in"-{x86_64,aarch64}
          docker buildx imagetools create -t "$repository:$version" -t "$repository:latest" "$repository:$version"-{x86_64,aarch64}
          sed -i "s|repository: almandine$|repository: $repository|" ../deploy/helm/almandine/values.yaml
          helm package ../deploy/helm/almandine
          sha256sum almandine* >SHA256SUMS
          awk -v version="$version" '/^## / { wanted = $2 == version; next } wanted' ../CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --notes-file notes.md almandine* SHA256SUMS
