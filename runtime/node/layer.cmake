# A node on libuv: startup and shutdown, the event-loop thread, and the public functions (api/).
file(GLOB node_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR}/node CONFIGURE_DEPENDS
  node/*.c node/api/*.c node/testing/*.c)
myco_layer(node SOURCES ${node_sources}
  NEEDS net core bridge
  LIBS PkgConfig::MYCO_UV PkgConfig::MYCO_MSGPACK Threads::Threads)

# The names of all numeric macros and enum constants of the public headers, for myco_constant().
file(GLOB public_headers CONFIGURE_DEPENDS include/*.h)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${public_headers})
set(constants "")
foreach(header ${public_headers})
  file(READ ${header} text)
  string(REGEX REPLACE "\n#define MYCO_[A-Z0-9_]+ +\"" "\n" text "${text}") # Strings are not numeric.
  string(REGEX MATCHALL "\n(#define MYCO_[A-Z0-9_]+ |    MYCO_[A-Z0-9_]+[ ,])" names "${text}")
  list(TRANSFORM names REPLACE "^.*[ ](MYCO_[A-Z0-9_]+).$" "CONSTANT(\\1)\n")
  list(FILTER names EXCLUDE REGEX "(_INIT|MYCO_API)\\)")
  string(APPEND constants ${names})
endforeach()
file(CONFIGURE OUTPUT ${PROJECT_BINARY_DIR}/layers/node/public_constants.inc CONTENT "${constants}")
