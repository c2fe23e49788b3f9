# Linux on ARM64 with glibc 2.28 or newer.
set(CMAKE_SYSTEM_PROCESSOR aarch64)
set(triplet aarch64-linux-gnu)
set(conda_triplet aarch64-conda-linux-gnu)
include(${CMAKE_CURRENT_LIST_DIR}/linux.cmake)
