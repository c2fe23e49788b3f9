myco_test(platform_file LAYERS platform)
myco_test(platform_path LAYERS platform)
myco_test(platform_tree LAYERS platform)
myco_test(platform_posix LINUX_ONLY "it needs the linker's option --wrap" LAYERS platform LIBS -Wl,--wrap=fsync)
