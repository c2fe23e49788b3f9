library(ARCHIVE "libuv1?" NOTICES LICENSE LICENSE-extra)
# Releases 1.49 and 1.50 swap two fields of a structure that Windows 11 fills in, so stat() and fstat() report different
# devices for one file.
file(READ ${source}/src/win/winapi.h text)
string(REGEX REPLACE "(FILE_ID_128 FileId128;)([ \n]+)(LARGE_INTEGER VolumeSerialNumber;)" "\\3\\2\\1" text "${text}")
file(WRITE ${source}/src/win/winapi.h "${text}")

cmake_project(${source} -DLIBUV_BUILD_TESTS=OFF -DLIBUV_BUILD_BENCH=OFF)
if(windows)
  pkg_config(libuv LIBS -luv -lws2_32)
else()
  pkg_config(libuv LIBS -luv)
endif()
