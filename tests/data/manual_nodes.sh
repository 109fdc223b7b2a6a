# shellcheck shell=bash
# Deployments for the setup lines of the manual; see suites/docs.rs.

# Starts nodes from the configuration file $1 on the given ports, and waits until all are healthy.
start_nodes() {
  local file=$1 port
  shift
  printf '%s\n' 'cluster-seeds 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003' \
    'logfile log' 'pidfile pid' >>"$file"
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

# Makes the next `almandine` command repeat after a failure, as a reader would if a busy host aborts a switch.
repeat_if_aborted() {
  # shellcheck disable=SC2317,SC2329 # The page calls it.
  almandine() {
    unset -f almandine
    for _ in 1 2 3 4; do
      command almandine "$@" && return
      sleep 1
    done
    return 1
  }
}
