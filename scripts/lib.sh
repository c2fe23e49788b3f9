# shellcheck shell=bash
# Shared functions. Source with . "$(dirname "${BASH_SOURCE[0]}")/lib.sh", which also changes to the top directory.

# scripts/demo also runs on macOS, so this file must work with bash 3.2, and its first functions with POSIX's tools.

# real_path PATH: prints the absolute path of an existing file, without symbolic links.
real_path() (
  path=$1
  while cd -P "$(dirname "$path")" >/dev/null && path=$(basename "$path") && [ -L "$path" ]; do path=$(readlink "$path"); done
  printf '%s\n' "${PWD%/}/$path"
)

self=$(real_path "$0")
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$top" || exit 1

say() { printf '%s\n' "$*"; }
die() {
  printf '%s: %s\n' "$(basename "$0")" "$*" >&2
  exit 1
}
have() { command -v "$1" >/dev/null 2>&1; }

# Prints the calling script's opening comment, which is its --help text.
usage() { awk 'NR > 1 && !/^#/ { exit } NR > 1 { sub(/^# ?/, ""); print }' "$self"; }

# CMake reads this variable only when it first configures a build directory.
if have ccache; then export CMAKE_C_COMPILER_LAUNCHER=${CMAKE_C_COMPILER_LAUNCHER-ccache}; fi

# These settings let copies of this tree at other paths share the cached objects.
# In depend mode, ccache does not run the preprocessor a second time on a miss. It identifies the compiler and the plug-in
# cmake/dropped_status.cc, which each tree builds for itself, by their contents.
use_ccache() {
  export CCACHE_COMPILERCHECK=content
  export CMAKE_C_COMPILER_LAUNCHER=ccache CCACHE_BASEDIR=$top CCACHE_NOHASHDIR=1 CCACHE_SLOPPINESS=locale CCACHE_DEPEND=1
}

# locked DIRECTORY COMMAND…: runs the command under a lock. Only scripts/test needs that, and it requires flock.
locked() { if have flock; then flock "$@"; else "${@:2}"; fi; }

# build PRESET [TARGET…]: builds build/PRESET, and configures it the first time (ninja reconfigures later). It is silent
# unless it fails, with status 1. A lock serialises the builds of a preset, because scripts/test runs jobs concurrently.
build() {
  local preset=$1 log=build/$1/build.log
  shift
  if have ccache; then use_ccache; fi
  mkdir -p "build/$preset"
  # shellcheck disable=SC2016 # The inner shell expands its argument.
  if ! locked "build/$preset" sh -c '[ -e "build/$0/build.ninja" ] || cmake --preset "$0"' "$preset" >"$log" 2>&1 ||
    ! locked "build/$preset" cmake --build --preset "$preset" ${1:+--target "$@"} 2>&1 | ${build_shows:-cat} >>"$log"; then
    grep -E 'error|Error|FAILED|undefined|multiple definition' -A 5 "$log" | cut -c 1-300 | head -60 >&2
    say "$(basename "$self"): build/$preset failed, see $log" >&2
    return 1
  fi
}

# Copies ninja's output, and shows the progress on stderr: updated in place on a terminal, otherwise once per quarter.
# To use it, run `build_shows=count_build build …`.
count_build() {
  local line shown=0 quarter
  while IFS= read -r line; do
    printf '%s\n' "$line"
    [[ $line =~ ^\[([0-9]+)/([0-9]+)\] ]] || continue
    if [ -t 2 ]; then
      printf '\r  %d of %d' "${BASH_REMATCH[1]}" "${BASH_REMATCH[2]}" >&2
      shown=1
    else
      quarter=$((4 * BASH_REMATCH[1] / BASH_REMATCH[2]))
      if [ "$quarter" -gt "$shown" ]; then say "  ${BASH_REMATCH[1]} of ${BASH_REMATCH[2]}" >&2; fi
      shown=$quarter
    fi
  done
  if [ -t 2 ] && [ "$shown" = 1 ]; then say >&2; fi
}

# program NAME PRESET: prints the path of a program that was built, or nothing.
program() {
  find "build/$2" -type f -name "$1" -perm -u+x -not -path '*/CMakeFiles/*' 2>/dev/null | head -n 1
}

# bootstrap_debian SUITE DIRECTORY [sudo]: installs a minimal Debian from the mirror that apt uses.
bootstrap_debian() {
  local mirror log=build/test/debootstrap-$1.log
  # shellcheck disable=SC2016 # apt's own variable
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Origin: Debian' | sed -n 1p)
  [ -n "$mirror" ] || die "apt has no Debian mirror: run apt-get update on a Debian system, and retry"
  say "# a fresh $1 from $mirror"
  mkdir -p build/test
  "${@:3}" debootstrap --variant=minbase "$1" "$2" "$mirror" >"$log" 2>&1 || die "debootstrap failed: see $log"
}

# Installs the tools that test and check the web page.
install_page_tools() { install_node_tools spec/page; }

# install_node_tools FOLDER: installs the packages that FOLDER/package-lock.json pins, in FOLDER/node_modules.
install_node_tools() {
  local folder=$1
  is_node_new || install_node || return 1
  (
    flock 9 && cd "$folder" || exit 1 # Concurrent specs can need the same packages.
    cmp -s package-lock.json node_modules/.installed && exit
    npm ci --no-audit --no-fund --loglevel=error >&2 && cp package-lock.json node_modules/.installed
  ) 9<"$folder/package.json"
}

# Installs Schemathesis in build/schemathesis, at the versions in spec/openapi/requirements.txt.
has_schemathesis() { cmp -s "$top/spec/openapi/requirements.txt" "$top/build/schemathesis/.installed"; }
install_schemathesis() {
  local folder=$top/build/schemathesis requirements=$top/spec/openapi/requirements.txt
  has_schemathesis && return
  /usr/bin/python3 -m venv --clear "$folder" >&2 || return 1
  "$folder/bin/pip" install --quiet --no-compile --disable-pip-version-check -r "$requirements" >&2 || return 1
  cp "$requirements" "$folder/.installed"
}

# Prints the path of Go 1.21 or newer, which downloads a newer toolchain if a module needs one. Debian 12 has an older
# version, so the fallback is the one from conda-forge, in build/go.
find_go() {
  if [[ $(go env GOVERSION 2>/dev/null) =~ ^go1\.([0-9]+) ]] && [ "${BASH_REMATCH[1]}" -ge 21 ]; then
    command -v go
    return
  fi
  if [ ! -x "$top/build/go/bin/go" ]; then
    have micromamba || return 1
    micromamba create -q -y -p "$top/build/go" --override-channels -c conda-forge go-nocgo=1.26 >&2 || return 1
  fi
  say "$top/build/go/bin/go"
}

is_node_new() { have npm && [ "$(node -p 'process.versions.node.split(".")[0] >= 20' 2>/dev/null)" = true ]; }

# Installs Node.js from conda-forge in build/node, and adds it to PATH. Debian 12's version is too old.
install_node() {
  local folder=$top/build/node
  if [ ! -x "$folder/bin/node" ]; then
    if ! have micromamba; then
      say "$(basename "$self"): Node.js 20 or newer with npm is required; install it or micromamba" >&2
      return 1
    fi
    micromamba create -y -p "$folder" --override-channels -c conda-forge nodejs=22 >&2 || return 1
  fi
  PATH=$folder/bin:$PATH
}
