# Only the core of libraft, without its libuv back end and its older API.
library(ARCHIVE raft NOTICES LICENSE)
set(enable_v0 no)
configure_file(${source}/include/raft.h.in ${source}/include/raft.h @ONLY)
install_files(include include/raft.h)
set(core byte client configuration convert election entry err heap membership message progress random raft recv* restore
  replication state timeout tracing trail)
list(TRANSFORM core REPLACE ".+" "src/\\0.c")
set(options "")
if(windows)
  patch(src/heap.c "return aligned_alloc[^;]*" "return NULL") # Only the back end calls this function.
  patch(src/tracing.c "clock_gettime[^;]*" "timespec_get(&ts, TIME_UTC)")
  set(options -D__USE_MINGW_ANSI_STDIO=1 -include sys/param.h) # for BYTE_ORDER
endif()
# consensus/raft/libc.c defines the replacement of __progname.
compile(STATIC raft FILES ${core} OPTIONS -DRAFT_API= -D_GNU_SOURCE -D__progname=myco__raft_progname ${options})
pkg_config(raft LIBS -lraft)
