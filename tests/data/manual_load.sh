# A write load for the setup lines of the manual; see suites/docs.rs.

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
  kill -9 $(jobs -p) 2>/dev/null || true
  wait
  mkdir "$1" && cd "$1"
}
