# Linux on x86-64 with musl, as in Alpine Linux.
set(CMAKE_SYSTEM_PROCESSOR x86_64)
set(triplet x86_64-linux-gnu)
include(${CMAKE_CURRENT_LIST_DIR}/linux.cmake)
set(CMAKE_C_COMPILER x86_64-linux-musl-gcc)

# Debian has the kernel's headers only beside those of glibc, which must not be found.
get_filename_component(headers ${CMAKE_CURRENT_LIST_DIR}/../../build/kernel-headers ABSOLUTE)
file(MAKE_DIRECTORY ${headers})
foreach(directory linux asm-generic ${triplet}/asm)
  get_filename_component(link ${directory} NAME)
  file(CREATE_LINK /usr/include/${directory} ${headers}/${link} SYMBOLIC)
endforeach()
set(CMAKE_C_FLAGS_INIT "-idirafter ${headers}")
