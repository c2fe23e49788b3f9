# `cmake --build --preset release --target packages` writes to build/release/packages a Debian package for each
# component of cmake/Install.cmake, and a relocatable tarball. cmake/package/ has the files that only packages contain.
set(MYCO_MAINTAINER "Mycorrizal authors <authors@mycorrizal.invalid>" CACHE STRING
  "Maintainer of the Debian packages: NAME <ADDRESS>")

set(service ${PROJECT_SOURCE_DIR}/cmake/package/mycorrizal.service)
set(config ${PROJECT_SOURCE_DIR}/cmake/package/mycorrizal.lua)
install(FILES ${service} ${config} DESTINATION ${CMAKE_INSTALL_DATADIR}/mycorrizal/service COMPONENT mycorrizal_service)

set(CPACK_GENERATOR TGZ)
find_program(MYCO_SHLIBDEPS dpkg-shlibdeps)
if(MYCO_SHLIBDEPS AND LINUX)
  list(APPEND CPACK_GENERATOR DEB)
endif()
set(CPACK_VERBATIM_VARIABLES ON)
set(CPACK_PROJECT_CONFIG_FILE ${PROJECT_SOURCE_DIR}/cmake/package/version.cmake)
set(CPACK_PACKAGE_DIRECTORY ${PROJECT_BINARY_DIR}/packages)
set(CPACK_PRE_BUILD_SCRIPTS ${PROJECT_SOURCE_DIR}/cmake/package/compress.cmake)
set(CPACK_PACKAGE_VENDOR "Mycorrizal")
set(CPACK_PACKAGE_DESCRIPTION_SUMMARY "") # Each package has its own summary.
set(CPACK_PACKAGE_CONTACT ${MYCO_MAINTAINER})
set(CPACK_STRIP_FILES ON)
set(CPACK_ARCHIVE_COMPONENT_INSTALL OFF)
set(CPACK_DEB_COMPONENT_INSTALL ON)
set(CPACK_COMPONENTS_ALL mycorrizal_library mycorrizal_dev mycorrizal)

# ── Debian ─────────────────────────────────────────────────────────────────────────────────────

set(CPACK_DEBIAN_ENABLE_COMPONENT_DEPENDS ON)
set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)
set(CPACK_DEBIAN_PACKAGE_CONTROL_STRICT_PERMISSION ON)
set(CPACK_DEBIAN_PACKAGE_SECTION database)
set(CPACK_DEBIAN_PACKAGE_SOURCE mycorrizal)

# The files below are only for packages. EXCLUDE_FROM_ALL omits them from `cmake --install`.
string(TIMESTAMP MYCO_NOW "%a, %d %b %Y %H:%M:%S +0000" UTC)

# Declares a Debian package. SYNOPSIS and TEXT are its description, and CONTROL lists its control files for dpkg.
function(myco_package component name)
  cmake_parse_arguments(ARG "" "SYNOPSIS;TEXT" "DEPENDS;NEEDS;CONTROL" ${ARGN})
  set(control "")
  foreach(file changelog copyright ${ARG_CONTROL})
    configure_file(cmake/package/${file} package/${file} @ONLY)
    list(APPEND control ${PROJECT_BINARY_DIR}/package/${file})
  endforeach()
  list(POP_FRONT control changelog copyright)
  install(FILES ${changelog} ${copyright} DESTINATION share/doc/${name} COMPONENT ${component} EXCLUDE_FROM_ALL)
  string(TOUPPER ${component} prefix)
  set(CPACK_DEBIAN_${prefix}_PACKAGE_NAME ${name} PARENT_SCOPE)
  set(CPACK_DEBIAN_${prefix}_FILE_NAME DEB-DEFAULT PARENT_SCOPE)
  set(CPACK_DEBIAN_${prefix}_DESCRIPTION "${ARG_SYNOPSIS}\n${ARG_TEXT}" PARENT_SCOPE)
  set(CPACK_COMPONENT_${prefix}_DEPENDS ${ARG_DEPENDS} PARENT_SCOPE)
  list(JOIN ARG_NEEDS ", " needs)
  set(CPACK_DEBIAN_${prefix}_PACKAGE_DEPENDS "${needs}" PARENT_SCOPE)
  set(CPACK_DEBIAN_${prefix}_PACKAGE_CONTROL_EXTRA "${control}" PARENT_SCOPE)
endfunction()

myco_package(mycorrizal_library libmycorrizal${PROJECT_VERSION_MAJOR}
  SYNOPSIS "embeddable clustering library with key-value store and messaging"
  TEXT "The library, its Lua layer, and the modules for HTTP, Redis, NATS, S3, SQLite and Parquet."
  CONTROL shlibs triggers)
set(CPACK_DEBIAN_MYCORRIZAL_LIBRARY_PACKAGE_SECTION libs)

# The program's package depends on all of these. A recommendation would not be enough: apt ignores one that it cannot
# satisfy, so an upgrade from local files would silently remove working connectors.
get_property(packaged_modules GLOBAL PROPERTY MYCO_PACKAGED_MODULES)
set(CPACK_MYCO_MODULE_COMPONENTS "")
foreach(module ${packaged_modules})
  string(MAKE_C_IDENTIFIER mycorrizal_${module} component)
  myco_package(${component} libmycorrizal${PROJECT_VERSION_MAJOR}-${module}
    SYNOPSIS "${module} module for the Mycorrizal clustering library"
    TEXT "The native module ${module}.so, which the library loads on first use."
    DEPENDS mycorrizal_library)
  list(APPEND CPACK_MYCO_MODULE_COMPONENTS ${component})
endforeach()
list(APPEND CPACK_COMPONENTS_ALL ${CPACK_MYCO_MODULE_COMPONENTS})

myco_package(mycorrizal_dev libmycorrizal-dev
  SYNOPSIS "development files for embedding a Mycorrizal node"
  TEXT "Headers, the static library, and the pkg-config and CMake package files."
  DEPENDS mycorrizal_library
  # pkg-config requires the dependencies of a static link to be installed, even for a dynamic link.
  NEEDS libuv1-dev liblua5.4-dev lua-luv-dev libmsgpack-dev libxxhash-dev libzstd-dev zlib1g-dev libck-dev libssl-dev)
set(CPACK_DEBIAN_MYCORRIZAL_DEV_PACKAGE_SECTION libdevel)

myco_package(mycorrizal mycorrizal
  SYNOPSIS "service and command-line client for a Mycorrizal cluster"
  TEXT "The mycorrizal program, its systemd service, and the pulse client and REPL."
  DEPENDS mycorrizal_library ${CPACK_MYCO_MODULE_COMPONENTS}
  NEEDS adduser
  CONTROL postinst prerm postrm conffiles)
install(FILES ${service} DESTINATION lib/systemd/system COMPONENT mycorrizal EXCLUDE_FROM_ALL)
install(FILES ${service} DESTINATION share/mycorrizal/service COMPONENT mycorrizal EXCLUDE_FROM_ALL)
install(FILES ${config} DESTINATION ../etc/mycorrizal COMPONENT mycorrizal EXCLUDE_FROM_ALL) # relative to /usr

# Records the installed files for the target `uninstall`, except when CPack installs into its staging directory.
install(CODE "if(NOT CMAKE_INSTALL_PREFIX MATCHES /_CPack_Packages/)
  list(JOIN CMAKE_INSTALL_MANIFEST_FILES \"\\n\" files)
  file(WRITE ${PROJECT_BINARY_DIR}/installed.txt \"\${files}\\n\")
endif()")

include(CPack)
add_custom_target(packages COMMAND ${CMAKE_CPACK_COMMAND} --config CPackConfig.cmake
  DEPENDS myco_installed WORKING_DIRECTORY ${PROJECT_BINARY_DIR} USES_TERMINAL VERBATIM)
