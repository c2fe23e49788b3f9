# What the SDK's toolchains for Linux have in common. The including file sets CMAKE_SYSTEM_PROCESSOR and `triplet`, which
# names one of Debian's compilers. If it sets `conda_triplet`, the C library is the one that scripts/tools/glibc installs.
set(CMAKE_SYSTEM_NAME Linux)
set(CMAKE_C_COMPILER ${triplet}-gcc)
set(CMAKE_AR ${triplet}-ar)
set(CMAKE_RANLIB ${triplet}-ranlib)
if(conda_triplet)
  get_filename_component(root ${CMAKE_CURRENT_LIST_DIR}/../../build/glibc/${conda_triplet}/sysroot ABSOLUTE)
  # With --sysroot alone, Debian's compilers would still prefer Debian's glibc.
  set(CMAKE_C_FLAGS_INIT "--sysroot=${root} -isystem ${root}/usr/include -B${root}/usr/lib64 -L${root}/usr/lib64")
endif()

set(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM NEVER)
set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_INCLUDE ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_PACKAGE ONLY)
