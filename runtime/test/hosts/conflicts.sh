#!/bin/bash
# Links test_host_conflicts.c with other copies of the library's dependencies. Each host must work, or be refused with ENOTSUP.
# Run it through with_certificates. Usage: conflicts.sh LIBRARY_DIRECTORY FLAGS_OF_THE_STATIC_LIBRARY
here=$(dirname "$0") lib=$1 count=0 failed=0
read -ra static_flags <<<"$2"
system=$(pkg-config --variable=libdir lua5.4)
shared=("-L$lib" "-Wl,-rpath,$lib" -lmycorrizal)
hidden=-Wl,--exclude-libs,ALL

cc -fPIC -c "-I$here/../../include" "-DSCRIPT=\"$here/probe.lua\"" "$here/test_host_conflicts.c" -o host.o &&
  cc -shared host.o "${shared[@]}" -o plugin.so &&
  cc -c -x c - -o loader.o <<<'#include <dlfcn.h>
    int main(void) { return ((int (*)(void))dlsym(dlopen("./plugin.so", RTLD_NOW), "main"))(); }' || exit 1

# check EXPECTED FORM FUNCTION LIBRARY [FLAG…]: the host calls FUNCTION of LIBRARY. EXPECTED is "works", or the
# dependency that the error names.
check() {
  local expected=$1 form=$2 own=("-Wl,-u,$3,--no-as-needed" "${@:4}") title="$2 library, ${*:4}" output
  count=$((count + 1))
  if [ ! -e "$4" ]; then echo "ok $count # SKIP $4 is not installed: run scripts/setup" && return; fi
  case $form in
  shared) cc host.o "${own[@]}" "${shared[@]}" -lm -o host ;;
  static) cc host.o "${own[@]}" "$lib/libmycorrizal.a" "${static_flags[@]}" -Wl,-S -o host ;;
  dlopen) cc loader.o "${own[@]}" -rdynamic -lm -o host ;;
  esac && output=$(timeout 60 ./host 2>&1) || output="exit status $?: $output"
  rm -rf a.myco host
  [ "$expected" = works ] || expected="ENOTSUP cannot use $expected"
  if [[ $output == "$expected"* ]]; then echo "ok $count - $title"; else echo "not ok $count - $title" && failed=1; fi
  echo "# $output"
}

boringssl=("$system/android/libcrypto.so" "-Wl,-rpath,$system/android")
uv=$(find "$system" -maxdepth 1 -name libuv.a -o -name libuv_a.a | head -1)
for form in shared dlopen; do
  check Lua $form luaL_openlibs "$system/liblua5.1.a"
  check Lua $form luaL_openlibs "$system/libluajit-5.1.so"
  check Lua $form luaL_openlibs "$system/liblua5.3.so"
  check OpenSSL $form RAND_bytes "${boringssl[@]}"
  check works $form luaL_openlibs "$system/liblua5.3.a" $hidden
  check works $form luaL_openlibs "$system/liblua5.4.a"
  check works $form uv_run "$uv"
  check works $form ZSTD_decompress "$system/libzstd.a"
  check works $form inflate "$system/libz.a"
done
check works shared RAND_bytes "$system/libcrypto.a" $hidden
check Lua static luaL_openlibs "$system/liblua5.1.a" $hidden
check Lua static luaL_openlibs "$system/libluajit-5.1.so"
check Lua static luaL_openlibs "$system/liblua5.3.a"
check Lua static luaL_openlibs "$system/liblua5.4.a" $hidden
check works static luaL_openlibs "$system/liblua5.4.a"
check OpenSSL static RAND_bytes "${boringssl[@]}"
check OpenSSL static RAND_bytes "$system/libcrypto.a" $hidden
check libuv static uv_run "$uv" $hidden
check works static ZSTD_compress "$system/libzstd.a" $hidden
echo "1..$count"
exit $failed
