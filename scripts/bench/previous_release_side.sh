# shellcheck shell=bash
# One side of scripts/bench/previous-release. TREE is the source of this release or of the previous one.
#
#   previous_release_side.sh prepare TREE BENCHMARK...    builds the benchmarks
#   previous_release_side.sh run TREE BENCHMARK           prints a line "ROW<tab>CPU TIME" for each measurement, in any unit
#
# `run` is the first process of its own PID and network namespaces. So it collects the CPU time of all processes that
# it starts, and both sides can use the same ports.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"

sources=$top/scripts/bench top=$2
cd "$top"
PREFIX=$top/build/bench-embedded
bin=$top/build/release/bin

# ── Building ──

# compile OPTION...: builds this release's form of the benchmark against the library in TREE.
compile() {
  cc -O2 -D_GNU_SOURCE -I"$PREFIX/include" "$sources/$benchmark.c" -L"$PREFIX/lib" -Wl,--disable-new-dtags \
    -Wl,-rpath,"$PREFIX/lib" -lmycorrizal -lm -pthread "$@" -o "build/compared-$benchmark"
}

prepare_library() {
  build release installed
  # Some benchmarks include a peer only if it was installed when CMake last ran. Both sides must include the same ones.
  cmake --preset release >/dev/null
  cmake --install build/release --prefix "$PREFIX" >/dev/null
}

prepare_benchmark() {
  local library settings
  case $benchmark in
  elections | idle) ;;
  embedded) compile -lhiredis ;;
  streams)
    library=$(find "$top/build/nats/usr" -name 'libnats.so.*' | head -n 1)
    compile -Ibuild/nats/usr/include "$library" -Wl,-rpath,"${library%/*}"
    ;;
  jobs)
    settings=$("$sources/../support/go-env")
    eval "$settings"
    PKG_CONFIG_PATH=$PREFIX/lib/pkgconfig CGO_LDFLAGS=-Wl,-rpath,$PREFIX/lib \
      go -C scripts/bench/go.d build -buildvcs=false -o "$top/build/compared-jobs" ./jobs
    ;;
  *) build release "bench_$benchmark" ;;
  esac
}

# ── Measuring ──

bench() { "$(program "bench_$benchmark" release)" "$@"; }

# Runs a benchmark that has goals. Two sides can miss goals that one meets, which gives the exit status 3.
ignoring_goals() { "$@" || [ $? = 3 ]; }

# Sets cpu_seconds to the CPU time of all processes that have ended since the last call. Waits for those that are ending.
count_cpu() {
  local processes before=${total_seconds:-0}
  while processes=(/proc/[0-9]*) && [ ${#processes[@]} -gt 1 ]; do sleep 0.05; done
  times >"$TMPDIR/times"
  total_seconds=$(awk -F '[ms ]+' 'NR == 2 { print 60 * ($1 + $3) + $2 + $4 }' "$TMPDIR/times")
  cpu_seconds=$(awk -v total="$total_seconds" -v before="$before" 'BEGIN { print total - before }')
}

# whole_run ROW COMMAND...: for a benchmark with a fixed amount of work, including its start and its baseline.
whole_run() {
  "${@:2}" >&2
  count_cpu
  printf '%s\t%s\n' "$1" "$cpu_seconds"
}

# per_operation PATTERN COMMAND...: for a benchmark with a fixed duration. Divides its CPU time by the sum of its rates,
# which are the group of the pattern in each line.
per_operation() {
  "${@:2}" >"$TMPDIR/rates"
  count_cpu
  sed -En "s|$1.*|\1|p" "$TMPDIR/rates" |
    awk -v cpu="$cpu_seconds" '{ sum += $1 } END { if (!sum) exit 1; print "per operation\t" cpu / sum }'
}

# in_cluster 1|3 COMMAND...: runs a command that is itself the first node.
in_cluster() {
  mkdir -p "$directory/servers"
  [ "$1" = 1 ] || start_nodes
  "${@:2}"
  stop_servers
}

embedded_node() {
  TAKES_TURNS=1 build/compared-embedded "$directory/servers/n0" "$port" "$1" 0 61 10 100 "${servers[*]}" | sed "s/^/n=$1 /"
}

streams_cluster() {
  local i
  for i in 1 2; do
    "$bin/mycorrizal" run --name "n$i" --cluster bench --data "$directory/servers/n$i" --join "127.0.0.1:$((port + 1))" \
      --listen "127.0.0.1:$((port + i))" --expect 2 &
    servers+=($!)
  done
  build/compared-streams myco "127.0.0.1:$((port + 1))" 500 100000 128 "$directory/servers/n0"
}

run() {
  local kind size nodes
  PATH=$PATH:/usr/sbin:/sbin ip link set lo up
  # shellcheck source=scripts/bench/embedded_servers.sh
  . "$sources/embedded_servers.sh"
  count_cpu
  case $benchmark in
  batching) per_operation '^consensus.*: +([0-9]+) commands/s' bench "$TMPDIR" 3 ;;
  bus | table) TAKES_TURNS=1 bench 21 | grep $'\t' ;;
  clients) whole_run "200 starts" ignoring_goals bench 200 ;;
  elections) whole_run "whole run" ignoring_goals "$bin/mycorrizal" lua scripts/bench/elections.lua "$TMPDIR" "$bin" 10000 5 200 ;;
  embedded) for nodes in 1 3; do in_cluster $nodes embedded_node $nodes; done ;;
  events)
    LD_LIBRARY_PATH=$(echo build/nats/usr/lib/*-linux-gnu)
    export LD_LIBRARY_PATH
    for kind in 1 3; do
      for size in 16 128; do bench myco $kind $size 1000000 | sed "s/.* /1 to $kind, $size bytes\t/"; done
    done
    bench myco request 128 10000 | sed 's/.* /request\t/'
    ;;
  get) whole_run "whole run" bench 5 ;;
  idle) whole_run "start, and 30 s" ignoring_goals "$bin/mycorrizal" lua scripts/bench/idle.lua "$TMPDIR" "$bin" 30 0 ;;
  jobs)
    for nodes in 1 3; do
      whole_run "n=$nodes" in_cluster $nodes build/compared-jobs -directory "$directory/servers/n0" -port "$port" -size $nodes -rounds 3
    done
    ;;
  journal) per_operation '^journal.*: +([0-9]+) /s in' bench "$TMPDIR" 3 ;;
  ordered) whole_run "whole run" bench 1000000 7 ;;
  streams) whole_run "whole run" in_cluster 1 streams_cluster ;;
  transport) bench 5 | sed -En 's/^CPU a round trip.* transport ([0-9.]+) .*/round trip\t\1/p' ;;
  turns) whole_run "whole run" bench "$TMPDIR" 64 100 ;;
  writes) per_operation '^mycorrizal.* ([0-9]+) puts/s' bench 3 1 ;;
  esac
}

if [ "$1" = prepare ]; then
  prepare_library
  for benchmark in "${@:3}"; do prepare_benchmark; done
else
  benchmark=$3
  run
fi
