# Install rules. Each of the three components is a Debian package (cmake/Package.cmake): the library with its Lua layer,
# the development files, and the programs. A parent project installs only what its program needs at run time.
include(CMakePackageConfigHelpers)

set(MYCO_LUA_DIR ${CMAKE_INSTALL_DATADIR}/mycorrizal/lua)
set(MYCO_GO_DIR ${CMAKE_INSTALL_DATADIR}/mycorrizal/go)
set(MYCO_CMAKE_DIR ${CMAKE_INSTALL_LIBDIR}/cmake/mycorrizal)
set(library COMPONENT mycorrizal_library)
set(dev COMPONENT mycorrizal_dev)
set(program COMPONENT mycorrizal)

# ── The library ────────────────────────────────────────────────────────────────────────────────

if(PROJECT_IS_TOP_LEVEL)
  install(TARGETS myco_shared EXPORT mycorrizal RUNTIME ${library} ARCHIVE ${dev}
    LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} ${library} NAMELINK_COMPONENT mycorrizal_dev)
else()
  install(TARGETS myco_shared RUNTIME ${library} LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} ${library} NAMELINK_SKIP)
endif()
add_dependencies(myco_installed myco_shared)

# A symbolic link in Lua's module directory (package.cpath) lets `require "mycorrizal"` load the library directly.
# On Windows, Lua searches the directory of lua.exe, which contains the DLL.
if(NOT WIN32)
  set(soname libmycorrizal.so.${PROJECT_VERSION_MAJOR})
  if(APPLE)
    set(soname libmycorrizal.${PROJECT_VERSION_MAJOR}.dylib)
  endif()
  file(RELATIVE_PATH link /x/lib/lua/5.4 /x/${CMAKE_INSTALL_LIBDIR}/${soname})
  file(CREATE_LINK ${link} ${PROJECT_BINARY_DIR}/mycorrizal.so SYMBOLIC)
  # Older interpreters find the library too, so that it can report that it needs Lua 5.4.
  foreach(lua_version 5.1 5.2 5.3 5.4)
    file(MAKE_DIRECTORY ${PROJECT_BINARY_DIR}/lib/lua/${lua_version})
    file(CREATE_LINK ../../${soname} ${PROJECT_BINARY_DIR}/lib/lua/${lua_version}/mycorrizal.so SYMBOLIC)
    if(PROJECT_IS_TOP_LEVEL)
      install(FILES ${PROJECT_BINARY_DIR}/mycorrizal.so DESTINATION lib/lua/${lua_version} ${library})
    endif()
  endforeach()
endif()
# A LuaRocks installation has the library itself under that name, instead of a link (lua/mycorrizal-scm-1.rockspec).
install(FILES $<TARGET_FILE:myco_shared> DESTINATION lib RENAME mycorrizal.so COMPONENT rock EXCLUDE_FROM_ALL)

# ── The Lua layer ──────────────────────────────────────────────────────────────────────────────

# Installs the directory `source` as share/mycorrizal/lua/`name`.
function(myco_install_lua source name)
  set(files DIRECTORY ${source}/ DESTINATION ${MYCO_LUA_DIR}/${name})
  # The other files are a web page, a dashboard and a Python helper.
  set(which FILES_MATCHING REGEX "\\.(lua|html|css|js|json|yml|py)$" PATTERN lua EXCLUDE)
  install(${files} ${library} ${which})
  install(${files} COMPONENT rock EXCLUDE_FROM_ALL ${which})
endfunction()

# The core's files are compiled into the library. Their installed copies serve editors, and as a starting point for lua_path.
myco_install_lua(lua/mycorrizal mycorrizal)
myco_install_lua(pulse pulse)

# The build tree has the same layout, made of links into the source tree. The file .build-tree makes the programs prefer
# the linked files to their compiled-in copies (bridge/sandbox/lua_path.c).
set(tree ${PROJECT_BINARY_DIR}/share/mycorrizal/lua)
file(REMOVE_RECURSE ${tree})
foreach(path ${MYCO_CORE_LUA} ${MYCO_MODULE_LUA})
  string(REGEX REPLACE "^(modules/[^/]+/)?lua/" "" name ${path})
  cmake_path(GET name PARENT_PATH directory)
  file(MAKE_DIRECTORY ${tree}/${directory})
  if(EXISTS ${tree}/${name})
    message(FATAL_ERROR "${path} has the same `require` name as another file. Rename one of them.")
  endif()
  file(CREATE_LINK ${PROJECT_SOURCE_DIR}/${path} ${tree}/${name} SYMBOLIC)
endforeach()
file(TOUCH ${tree}/.build-tree)

if(NOT MYCO_CORE_ONLY)
  myco_install_lua(modules modules)
  file(CREATE_LINK ${PROJECT_SOURCE_DIR}/modules ${tree}/modules SYMBOLIC)
  file(GLOB roots LIST_DIRECTORIES true modules/*/lua/*)
  foreach(root ${roots})
    cmake_path(GET root FILENAME name)
    myco_install_lua(${root} ${name})
  endforeach()
endif()
# `mycorrizal daemon install` derives its systemd unit from the node's unit.
file(CREATE_LINK ${PROJECT_SOURCE_DIR}/cmake/package ${PROJECT_BINARY_DIR}/share/mycorrizal/service SYMBOLIC)

# ── Time zones ─────────────────────────────────────────────────────────────────────────────────

# Windows has no tz database, so the installation includes that of the build machine, with copies instead of links.
if(WIN32)
  set(MYCO_ZONEINFO /usr/share/zoneinfo CACHE PATH "The compiled tz database to install")
  set(zoneinfo ${PROJECT_BINARY_DIR}/lib/mycorrizal-deps/zoneinfo)
  if(NOT EXISTS ${MYCO_ZONEINFO}/UTC)
    message(FATAL_ERROR "${MYCO_ZONEINFO} is not a tz database. Install tzdata, or set MYCO_ZONEINFO.")
  elseif(${MYCO_ZONEINFO} IS_NEWER_THAN ${zoneinfo})
    file(GLOB_RECURSE zones RELATIVE ${MYCO_ZONEINFO} ${MYCO_ZONEINFO}/*)
    list(FILTER zones INCLUDE REGEX "^[A-Z]")
    file(REMOVE_RECURSE ${zoneinfo})
    foreach(zone ${zones})
      cmake_path(GET zone PARENT_PATH directory)
      file(MAKE_DIRECTORY ${zoneinfo}/${directory})
      file(COPY_FILE ${MYCO_ZONEINFO}/${zone} ${zoneinfo}/${zone})
    endforeach()
  endif()
  install(DIRECTORY ${zoneinfo} DESTINATION lib/mycorrizal-deps ${library})
endif()

# ── The programs ───────────────────────────────────────────────────────────────────────────────

if(MYCO_PROGRAMS)
  install(TARGETS mycorrizal RUNTIME ${program})
  add_dependencies(myco_installed mycorrizal)
  set(man_dir ${PROJECT_BINARY_DIR}/man)
  set(man_sources cmake/man_pages.cmake runtime/cli/mycorrizal.1.in pulse/pulse.1.in
    docs/reference/mycorrizal.md docs/reference/options.md docs/reference/pulse.md docs/reference/events.md)
  add_custom_command(OUTPUT ${man_dir}/mycorrizal.1 ${man_dir}/pulse.1
    COMMAND ${CMAKE_COMMAND} -DSOURCE=${PROJECT_SOURCE_DIR} -DOUTPUT=${man_dir} -P ${PROJECT_SOURCE_DIR}/cmake/man_pages.cmake
    DEPENDS ${man_sources} COMMENT "Generating the man pages" VERBATIM)
  add_custom_target(myco_man_pages DEPENDS ${man_dir}/mycorrizal.1 ${man_dir}/pulse.1)
  add_dependencies(mycorrizal myco_man_pages)
  install(FILES ${man_dir}/mycorrizal.1 ${man_dir}/pulse.1 DESTINATION ${CMAKE_INSTALL_MANDIR}/man1 ${program})
endif()

if(NOT PROJECT_IS_TOP_LEVEL)
  return()
endif()

# ── Development files ──────────────────────────────────────────────────────────────────────────

install(TARGETS myco_static EXPORT mycorrizal-static ARCHIVE ${dev})
install(DIRECTORY ${PROJECT_BINARY_DIR}/${MYCO_ALIAS_DIR}/ DESTINATION ${MYCO_ALIAS_DIR} ${dev})
add_dependencies(myco_installed myco_static)
if(WIN32)
  install(FILES ${PROJECT_BINARY_DIR}/lib/mycorrizal.def TYPE LIB ${dev})
endif()
install(DIRECTORY runtime/include/ TYPE INCLUDE ${dev} FILES_MATCHING PATTERN "*.h")
install(DIRECTORY runtime/bindings/go/ DESTINATION ${MYCO_GO_DIR} ${dev}
  FILES_MATCHING REGEX "\\.(go|mod|c|h)$" PATTERN "*_test.go" EXCLUDE)
install(FILES runtime/bindings/go/examples/monolith/monolith_test.go DESTINATION ${MYCO_GO_DIR}/examples/monolith ${dev})
foreach(export mycorrizal mycorrizal-static)
  install(EXPORT ${export} NAMESPACE mycorrizal:: DESTINATION ${MYCO_CMAKE_DIR} FILE ${export}-targets.cmake ${dev})
endforeach()
configure_package_config_file(cmake/mycorrizal-config.cmake.in
  ${PROJECT_BINARY_DIR}/mycorrizal-config.cmake INSTALL_DESTINATION ${MYCO_CMAKE_DIR})
write_basic_package_version_file(${PROJECT_BINARY_DIR}/mycorrizal-config-version.cmake
  COMPATIBILITY SameMajorVersion) # A project that asks for 0.1 also builds with every later 0.x.
install(FILES ${PROJECT_BINARY_DIR}/mycorrizal-config.cmake
  ${PROJECT_BINARY_DIR}/mycorrizal-config-version.cmake DESTINATION ${MYCO_CMAKE_DIR} ${dev})

file(RELATIVE_PATH MYCO_PC_UP /x/${CMAKE_INSTALL_LIBDIR}/pkgconfig /x)
foreach(package mycorrizal mycorrizal-static)
  configure_file(cmake/${package}.pc.in ${package}.pc @ONLY)
  install(FILES ${PROJECT_BINARY_DIR}/${package}.pc DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig ${dev})
endforeach()

add_custom_target(uninstall COMMAND ${CMAKE_COMMAND} -DMANIFEST=${PROJECT_BINARY_DIR}/installed.txt
  -P ${PROJECT_SOURCE_DIR}/cmake/uninstall.cmake VERBATIM)

# ── Tests of the built and installed files ─────────────────────────────────────────────────────

if(MYCO_TESTS AND LINUX) # scripts/ports checks the files of the other systems.
  add_test(NAME c/symbols COMMAND ${CMAKE_COMMAND} -DNM=${CMAKE_NM}
    -DLIBRARY=$<TARGET_FILE:myco_shared> -DSYMBOLS=${PROJECT_SOURCE_DIR}/runtime/test/symbols.txt
    -P ${PROJECT_SOURCE_DIR}/runtime/test/symbols.cmake)
  add_test(NAME c/manual COMMAND ${CMAKE_COMMAND} -DPROGRAM=$<TARGET_FILE:mycorrizal>
    -DMANUAL=${man_dir}/mycorrizal.1 -P ${PROJECT_SOURCE_DIR}/runtime/test/manual.cmake)
  if(NOT MYCO_SANITIZE)
    add_test(NAME c/symbols_static COMMAND ${CMAKE_COMMAND} -DNM=${CMAKE_NM}
      -DLIBRARY=$<TARGET_FILE:myco_static> -DSYMBOLS=${PROJECT_SOURCE_DIR}/runtime/test/symbols.txt
      -P ${PROJECT_SOURCE_DIR}/runtime/test/symbols.cmake)
    add_test(NAME c/install COMMAND ${CMAKE_COMMAND} -DBUILD=${PROJECT_BINARY_DIR}
      -DCONSUMER=${PROJECT_SOURCE_DIR}/runtime/test/consumer -DLIBDIR=${CMAKE_INSTALL_LIBDIR}
      -DDATADIR=${CMAKE_INSTALL_DATADIR} -P ${PROJECT_SOURCE_DIR}/runtime/test/install.cmake)
  endif()
endif()
