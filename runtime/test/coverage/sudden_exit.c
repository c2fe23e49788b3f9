/* gcov saves its counters in an exit handler, which abort() and _exit() do not run. These
 * definitions are hidden, so they replace the C library's only for this project's code. */
#include <dlfcn.h>
#include <gcov.h>
#include <stdlib.h>
#include <unistd.h>

void abort(void)
{
    __gcov_dump();
    ((void (*)(void))dlsym(RTLD_NEXT, "abort"))();
    __builtin_unreachable();
}

void _exit(int status)
{
    __gcov_dump();
    _Exit(status);
}

__asm__(".hidden abort, _exit");
