# Linux on 32-bit ARM, with the glibc of Debian's cross compiler. glibc 2.28 has no 64-bit time_t there.
set(CMAKE_SYSTEM_PROCESSOR armv7l)
set(triplet arm-linux-gnueabihf)
include(${CMAKE_CURRENT_LIST_DIR}/linux.cmake)
set(CMAKE_C_FLAGS_INIT "-D_FILE_OFFSET_BITS=64 -D_TIME_BITS=64") # for the dependencies too
