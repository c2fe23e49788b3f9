library(ARCHIVE "libuv1?" NOTICES LICENSE LICENSE-extra)
# Releases 1.49 and 1.50 swap two fields of a structure that Windows 11 fills in, so stat() and fstat() report different
# devices for one file.
patch(src/win/winapi.h "(FILE_ID_128 FileId128;)([ \n]+)(LARGE_INTEGER VolumeSerialNumber;)" "\\3\\2\\1")

cmake_project(${source} -DLIBUV_BUILD_TESTS=OFF -DLIBUV_BUILD_BENCH=OFF -DLIBUV_BUILD_SHARED=${is_shared})
if(windows)
  pkg_config(libuv LIBS -luv -lws2_32)
else()
  pkg_config(libuv LIBS -luv)
endif()
