# shellcheck shell=bash
# A write load for the setup lines of the manual; see suites/manual.rs.

# Writes new keys through the given ports, and lists those that were acknowledged in the file `acknowledged`.
start_load() {
  rm -f .stop
  : >acknowledged
  (
    set +e
    for ((round = 0; ; round++)); do
      for port; do
        [ -e .stop ] && exit 0
        keys=("{load-$port-$round}"{1..20})
        # shellcheck disable=SC2046 # Each key and value is a separate argument.
        reply=$(timeout 5 redis-cli -c -p "$port" MSET $(printf '%s value ' "${keys[@]}") 2>&1)
        [ "$reply" = OK ] && echo "${keys[*]}" >>acknowledged
        sleep 0.02
      done
    done
  ) &
  load_pid=$!
  await_write
}

await_write() {
  local before
  before=$(wc -l <acknowledged)
  until [ "$(wc -l <acknowledged)" -gt "$before" ]; do sleep 0.1; done
}

stop_load() {
  await_write
  touch .stop
  wait "$load_pid"
}

# Fails unless all keys in the file $1 can be read through the port $2.
verify() {
  local expected found
  expected=$(wc -w <"$1")
  found=$(sed 's/^/MGET /' "$1" | command redis-cli -c -p "$2" | grep -cx value)
  echo "$1: $found of $expected keys"
  [ "$found" = "$expected" ]
}

# Separates independent examples on one page: stops their nodes, and enters a new directory.
reset_examples() {
  # shellcheck disable=SC2046 # Each process ID is a separate argument.
  kill -9 $(jobs -p) 2>/dev/null || true
  wait
  mkdir "$1" && cd "$1" || exit
}

# Starts nodes from the configuration file $1 on the given ports, and waits until all are healthy.
start_nodes() {
  local file=$1 port
  shift
  printf '%s\n' 'cluster-seeds 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003' \
    'ack-mode durable' 'appendonly yes' 'logfile log' 'pidfile pid' >>"$file"
  for port; do
    mkdir "$port"
    almandine "$file" --port "$port" --dir "$port" &
  done
  for port; do almandine status -n "$port" --wait 60 >/dev/null; done
}

# Starts the group of docs/guides/replication-groups.md.
example_group() {
  echo 'replication-group mymaster' >group.conf
  start_nodes group.conf 7001 7002 7003
}

# Starts the cluster of docs/guides/cluster.md.
example_cluster() {
  printf '%s\n' 'cluster-enabled yes' 'cluster-primaries 2' 'cluster-replicas 1' >cluster.conf
  start_nodes cluster.conf 7001 7002 7003 7004
}
