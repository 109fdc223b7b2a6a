name: Deployments

on:
  pull_request:
    paths: [deploy/**, tests/deployments/**, .github/workflows/kubernetes.yml]
  workflow_dispatch:
  schedule:
    - cron: "47 3 * * *"

permissions:
  contents: read

jobs:
  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      # Release 0.8.4, which the upgrade starts from.
      OLD_COMMIT: 22490dd6
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Build the images
        run: |
          mkdir "$RUNNER_TEMP/old"
          git archive "$OLD_COMMIT" | tar -x -C "$RUNNER_TEMP/old"
          docker build -f "$RUNNER_TEMP/old/deploy/Containerfile" -t almandine:old "$RUNNER_TEMP/old"
          docker build -f deploy/Containerfile -t almandine:new .
          docker builder prune --all --force
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Helm and MinIO
        run: |
          micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$RUNNER_TEMP/tools" \
            kubernetes-helm=4.2.0 minio-server
          echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
      - uses: helm/kind-action@v1
        with:
          version: v0.30.0
          kubectl_version: v1.34.0
          cluster_name: kind
          config: tests/deployments/kubernetes/kind.yaml
      - name: Load the images, and route to the Services
        run: |
          kind load docker-image almandine:old almandine:new
          # The control plane runs no pod of the suite, so it never loses its power.
          address=$(docker inspect -f '{{.NetworkSettings.Networks.kind.IPAddress}}' kind-control-plane)
          sudo ip route add 10.96.0.0/16 via "$address"
      - name: Start MinIO
        run: |
          address=$(docker inspect -f '{{.NetworkSettings.Networks.kind.Gateway}}' kind-control-plane):9000
          password=$(openssl rand -hex 16)
          printf '[default]\naws_access_key_id = suite\naws_secret_access_key = %s\n' "$password" >"$RUNNER_TEMP/credentials"
          mkdir -p "$RUNNER_TEMP/s3/backups"
          MINIO_ROOT_USER=suite MINIO_ROOT_PASSWORD=$password minio server --address "$address" "$RUNNER_TEMP/s3" >"$RUNNER_TEMP/minio.log" 2>&1 &
          curl --fail --retry 30 --retry-delay 1 --retry-all-errors "http://$address/minio/health/ready"
          echo "S3_ENDPOINT=http://$address" >>"$GITHUB_ENV"
      - name: Run the default cases
        run: >-
          python3 -B tests/deployments/kubernetes --image almandine:new
          --old-image almandine:old --old-chart "$RUNNER_TEMP/old/deploy/helm/almandine"
          --s3-endpoint "$S3_ENDPOINT" --s3-bucket backups --s3-credentials "$RUNNER_TEMP/credentials"
      - name: Cut the power of a host, and drain one
        run: >-
          python3 -B tests/deployments/kubernetes --image almandine:new power-cut drain
          --cut-power 'docker kill {}' --restore-power 'docker start {}'

  docker-and-systemd:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Build the images
        run: |
          docker build -f deploy/Containerfile -t almandine:new .
          docker build -f deploy/drop-in/Containerfile --build-arg MINIMAL=almandine:new -t almandine:drop-in deploy/drop-in
          docker cp "$(docker create almandine:new):/usr/local/bin/almandine" "$RUNNER_TEMP/almandine"
      - run: sudo apt-get update && sudo apt-get install -y redis-tools
      - run: sudo tests/deployments/containers --compose almandine:new --drop-in almandine:drop-in --unit "$RUNNER_TEMP/almandine"
