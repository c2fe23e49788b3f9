# shellcheck shell=bash
# Starts the servers for the benchmarks of embedded calls. The benchmark itself is the node on $port.
#
#   port + 1, port + 2    the other nodes
#   port + 3, port + 4    Valkey as a cache, and with an fsync for every write
#   port + 5, port + 6    their replicas

directory=$(mktemp -d) port=$((20000 + $$ % 1200 * 8)) servers=()
trap 'stop_servers; rm -rf "$directory"' EXIT

# Installs the release build and sets PREFIX, unless PREFIX is set.
install_library() {
  [ -z "${PREFIX:-}" ] || return 0
  PREFIX=${top:?}/build/bench-embedded
  build release installed
  cmake --install build/release --prefix "$PREFIX" >/dev/null
}

# Builds $directory/embedded.
build_benchmark() {
  install_library
  cc -O2 -I"$PREFIX/include" scripts/bench/embedded.c -L"$PREFIX/lib" -Wl,-rpath,"$PREFIX/lib" -lmycorrizal -lhiredis -lm \
    -pthread -o "$directory/embedded" || die "cannot build the benchmark: run scripts/setup --bench"
}

# start_valkey OFFSET [OPTION...]
start_valkey() {
  mkdir -p "$directory/servers/$1"
  "$top/build/valkey/bin/valkey-server" --bind 127.0.0.1 --port $((port + $1)) --dir "$directory/servers/$1" --save "" \
    --repl-diskless-sync-delay 0 "${@:2}" >"$directory/servers/$1/log" &
  servers+=($!)
}

# await_valkey OFFSET LOG_TEXT
await_valkey() {
  for _ in {1..300}; do
    grep -q "$2" "$directory/servers/$1/log" && return
    sleep 0.1
  done
  die "Valkey did not start: $(tail -n 1 "$directory/servers/$1/log")"
}

# start_servers 1|3
start_servers() {
  local durable=(--appendonly yes --appendfsync always) i
  start_valkey 3
  start_valkey 4 "${durable[@]}"
  for i in 3 4; do await_valkey $i "Ready to accept"; done
  [ "$1" != 1 ] || return 0
  start_valkey 5 --replicaof 127.0.0.1 $((port + 3))
  start_valkey 6 --replicaof 127.0.0.1 $((port + 4)) "${durable[@]}"
  for i in 5 6; do await_valkey $i "sync: Finished with success"; done
  start_nodes
}

start_nodes() {
  local i
  mkdir -p "$directory/servers"
  for i in 1 2; do
    "$PREFIX/bin/mycorrizal" run --name n$i --data "$directory/servers/n$i" --listen 127.0.0.1:$((port + i)) --expect 3 \
      --join "127.0.0.1:$port,127.0.0.1:$((port + 1)),127.0.0.1:$((port + 2))" >"$directory/servers/n$i.log" 2>&1 &
    servers+=($!)
  done
}

stop_servers() {
  [ ${#servers[@]} = 0 ] || { kill -KILL "${servers[@]}" && wait "${servers[@]}"; } 2>/dev/null || true
  servers=()
  rm -rf "$directory/servers"
}
