# Linux on x86-64 with glibc 2.28 or newer.
set(CMAKE_SYSTEM_PROCESSOR x86_64)
set(triplet x86_64-linux-gnu)
set(conda_triplet x86_64-conda-linux-gnu)
include(${CMAKE_CURRENT_LIST_DIR}/linux.cmake)
