myco_test(write_buffer_offsets LINUX_ONLY "it needs the linker's option --wrap" LAYERS node
  LIBS -Wl,--wrap=myco_write_buffer_consume)
