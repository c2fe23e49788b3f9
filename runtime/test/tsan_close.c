/* Linked into every test under ThreadSanitizer. libuv closes descriptors with syscall(SYS_close),
 * which the sanitizer does not intercept. It would then report the next use of the same number by
 * another thread as a race. This replacement of syscall() sends those calls through close(). */
#include <dlfcn.h>
#include <stdarg.h>
#include <sys/syscall.h>
#include <unistd.h>

#define ARGUMENTS_MAX 6

static long (*libc_syscall)(long number, ...);

__attribute__((constructor)) static void find_libc_syscall(void)
{
    *(void **)&libc_syscall = dlsym(RTLD_NEXT, "syscall");
}

__attribute__((visibility("default"))) long syscall(long number, ...)
{
    long a[ARGUMENTS_MAX];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < ARGUMENTS_MAX; i++) a[i] = va_arg(list, long);
    va_end(list);
    if (number == SYS_close) return close((int)a[0]);
    return libc_syscall(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
