# Debian 12 or its backports have all dependencies, and scripts/setup installs them. The variables have the prefix MYCO_, so
# that they do not overwrite those of a parent project.
if(APPLE AND NOT CMAKE_CROSSCOMPILING) # Homebrew does not link these packages into its prefix.
  find_program(MYCO_BREW brew)
  if(MYCO_BREW)
    execute_process(COMMAND ${MYCO_BREW} --prefix OUTPUT_VARIABLE brew OUTPUT_STRIP_TRAILING_WHITESPACE COMMAND_ERROR_IS_FATAL ANY)
    foreach(formula lua@5.4 openssl@3 libpq mariadb-connector-c curl expat sqlite)
      set(ENV{PKG_CONFIG_PATH} "$ENV{PKG_CONFIG_PATH}:${brew}/opt/${formula}/lib/pkgconfig")
    endforeach()
  endif()
endif()
include(DependencySources)

find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)
find_package(OpenSSL 3 REQUIRED)

pkg_check_modules(MYCO_SSL REQUIRED IMPORTED_TARGET openssl) # for the flags of a static link
pkg_check_modules(MYCO_UV REQUIRED IMPORTED_TARGET libuv>=1.44)
pkg_check_modules(MYCO_LUA REQUIRED IMPORTED_TARGET lua5.4)
pkg_check_modules(MYCO_LUV REQUIRED IMPORTED_TARGET lua5.4-luv)
pkg_search_module(MYCO_MSGPACK REQUIRED IMPORTED_TARGET msgpack-c msgpack) # the names in Debian 13 and 12
if(MYCO_MSGPACK_INCLUDE_DIRS STREQUAL "include") # Debian 13 reports this relative path; none is needed.
  set_target_properties(PkgConfig::MYCO_MSGPACK PROPERTIES INTERFACE_INCLUDE_DIRECTORIES "")
endif()
pkg_check_modules(MYCO_XXHASH REQUIRED IMPORTED_TARGET libxxhash)
pkg_check_modules(MYCO_ZSTD REQUIRED IMPORTED_TARGET libzstd)
pkg_check_modules(MYCO_ZLIB REQUIRED IMPORTED_TARGET zlib)
pkg_check_modules(MYCO_CK REQUIRED IMPORTED_TARGET ck)
if(MYCO_PROGRAMS AND LINUX AND NOT MYCO_SDK)
  pkg_check_modules(MYCO_EDIT REQUIRED IMPORTED_TARGET libedit)
elseif(MYCO_PROGRAMS) # pulse also has a line editor of its own.
  pkg_check_modules(MYCO_EDIT IMPORTED_TARGET libedit)
endif()

# Older versions commit entries of earlier terms by counting replicas (the Raft paper's figure 8).
pkg_check_modules(MYCO_RAFT IMPORTED_TARGET raft>=0.22)
if(NOT MYCO_RAFT_FOUND OR MYCO_RAFT_VERSION VERSION_GREATER_EQUAL 0.23)
  message(FATAL_ERROR "libraft 0.22 is required: older versions can lose committed entries, and newer ones differ in memory ownership. "
                      "On Debian 12 it is in bookworm-backports: run scripts/setup.")
endif()

# Later libraft sources also report version 0.22.1. The probe that detects them cannot run without an emulator in a
# cross build. Wine is not used for it, because Wine would create a directory in the user's home.
if(NOT CMAKE_CROSSCOMPILING OR (CMAKE_CROSSCOMPILING_EMULATOR AND NOT WIN32))
  try_run(MYCO_RAFT_COPIES MYCO_RAFT_BUILDS ${PROJECT_BINARY_DIR}/raft_memory ${CMAKE_CURRENT_LIST_DIR}/raft_memory.c
    LINK_LIBRARIES PkgConfig::MYCO_RAFT COMPILE_OUTPUT_VARIABLE said)
  if(NOT MYCO_RAFT_BUILDS)
    message(FATAL_ERROR "Cannot build a test program with libraft:\n${said}")
  elseif(NOT MYCO_RAFT_COPIES EQUAL 0)
    message(FATAL_ERROR "This libraft reports version ${MYCO_RAFT_VERSION}, but was built from later sources, which differ in memory "
                        "ownership. Install release 0.22.1 (on Debian, run scripts/setup), then configure in a new build directory.")
  endif()
endif()

# libraft is linked statically if its archive exists, so that the binaries run on Debian 12 without backports. The
# archive was compiled for executables, and reads two libc variables through relocations that a shared library cannot
# use. Our copy of the archive refers to the replacements in consensus/raft/libc.c instead.
find_library(MYCO_RAFT_ARCHIVE libraft.a HINTS ${MYCO_RAFT_LIBRARY_DIRS})
if(MYCO_RAFT_ARCHIVE AND LINUX)
  set(archive ${PROJECT_BINARY_DIR}/libraft.a)
  execute_process(COMMAND ${CMAKE_OBJCOPY} --redefine-sym stderr=myco__raft_stderr
    --redefine-sym __progname=myco__raft_progname ${MYCO_RAFT_ARCHIVE} ${archive} COMMAND_ERROR_IS_FATAL ANY)
  set_target_properties(PkgConfig::MYCO_RAFT PROPERTIES INTERFACE_LINK_LIBRARIES ${archive})
endif()
