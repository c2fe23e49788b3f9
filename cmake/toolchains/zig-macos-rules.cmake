# Corrects CMake's rules for macOS, which it loads after the toolchain file.
set(CMAKE_SHARED_LIBRARY_RUNTIME_C_FLAG -Wl,-rpath,) # CMake enables @rpath only if it can run sw_vers.
set(CMAKE_SHARED_MODULE_CREATE_C_FLAGS -shared)      # zig ignores -bundle. dlopen() loads both kinds of file.
