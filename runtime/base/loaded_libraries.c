/* The start of a program, and of each library that it loads, touches more of their code than their work does: symbols
 * are bound, tables filled, tests run. Of the 4 MB that lie in memory after libpq and all that it stands on were
 * loaded, a session uses a third. */
#include "base/loaded_libraries.h"

#include <link.h>
#include <malloc.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#define REST  3 /* calls after something was loaded: its first work belongs to its start, too */
#define SMALL (64 * 1024 * 1024) /* a process whose free memory is looked through in no time */

static int find_interpreter(struct dl_phdr_info *program, size_t size, void *found)
{
    (void)size;
    for (int i = 0; i < program->dlpi_phnum; i++)
        if (program->dlpi_phdr[i].p_type == PT_INTERP) *(bool *)found = true;
    return 1; /* The program is the first entry. */
}

bool myco_program_is_static(void)
{
    bool has_interpreter = false;
    dl_iterate_phdr(find_interpreter, &has_interpreter);
    return !has_interpreter;
}

/* A debugger's breakpoints are changed code, and would be gone. */
static bool is_watched(void)
{
    char line[128];
    int tracer = 0;
    FILE *file = fopen("/proc/self/status", "re");
    if (!file) return true;
    while (fgets(line, sizeof line, file) && sscanf(line, "TracerPid: %d", &tracer) < 1) {
    }
    fclose(file);
    return tracer != 0;
}

/* Pages that can't be written are as the file has them, which gives them again. */
static int let_go(struct dl_phdr_info *library, size_t size, void *data)
{
    (void)size, (void)data;
    uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    for (int i = 0; i < library->dlpi_phnum; i++) {
        const ElfW(Phdr) *part = &library->dlpi_phdr[i];
        uintptr_t begin = library->dlpi_addr + part->p_vaddr;
        uintptr_t from = begin & ~(page - 1), to = (begin + part->p_memsz) & ~(page - 1);
        if (part->p_type == PT_LOAD && !(part->p_flags & PF_W) && to > from)
            madvise((void *)from, to - from, MADV_DONTNEED);
    }
    return 0;
}

static int count_loaded(struct dl_phdr_info *first, size_t size, void *count)
{
    (void)size;
    *(unsigned long long *)count = first->dlpi_adds;
    return 1;
}

/* What lies free between blocks that are used. */
static void give_back(void)
{
#ifdef __GLIBC__
    unsigned long pages = SMALL;
    FILE *file = fopen("/proc/self/statm", "re");
    if (file && fscanf(file, "%*u %lu", &pages) != 1) pages = SMALL;
    if (file) fclose(file);
    if (pages <= SMALL / (unsigned long)sysconf(_SC_PAGESIZE)) malloc_trim(0);
#endif
}

void myco_libraries_settle(void)
{
    give_back();
    static unsigned long long known;
    static int rest;
    unsigned long long loaded = 0;
    dl_iterate_phdr(count_loaded, &loaded);
    if (loaded != known) rest = REST;
    known = loaded;
    if (rest > 0 && --rest == 0 && !is_watched()) dl_iterate_phdr(let_go, NULL);
}
