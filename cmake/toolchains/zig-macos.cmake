# macOS 13 or newer, cross-compiled with `zig cc`, which has the headers of Apple's C library but no frameworks.
# scripts/tools/zig installs it. The including file sets CMAKE_SYSTEM_PROCESSOR.
set(CMAKE_SYSTEM_NAME Darwin)
set(CMAKE_SYSTEM_VERSION 22)
find_program(MYCO_ZIG zig HINTS ${CMAKE_CURRENT_LIST_DIR}/../../build/zig/ziglang NO_CMAKE_FIND_ROOT_PATH REQUIRED)
string(REPLACE arm64 aarch64 cpu ${CMAKE_SYSTEM_PROCESSOR})
set(CMAKE_C_COMPILER ${MYCO_ZIG} cc --target=${cpu}-macos.13.0)
set(CMAKE_C_FLAGS_INIT "-g0 -fno-sanitize=undefined") # zig enables both by default.
set(CMAKE_USER_MAKE_RULES_OVERRIDE_C ${CMAKE_CURRENT_LIST_DIR}/zig-macos-rules.cmake)
set(CMAKE_AR llvm-ar)
set(CMAKE_RANLIB llvm-ranlib)
find_program(CMAKE_INSTALL_NAME_TOOL NAMES llvm-install-name-tool llvm-install-name-tool-14 llvm-install-name-tool-19 REQUIRED)

set(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM NEVER)
set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_INCLUDE ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_PACKAGE ONLY)
