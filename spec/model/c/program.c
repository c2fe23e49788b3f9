/* Reads a program, and gives access to the arguments of its lines. */
#include <stdlib.h>

#include "driver.h"

#define LINES_MAX 20000

/* The list keeps the blocks reachable, so that LeakSanitizer reports only the library's leaks. */
struct block {
    struct block *next;
    max_align_t data[];
};

static struct block *blocks;

void *keep(size_t size)
{
    struct block *block = calloc(1, sizeof *block + size);
    if (!block) abort();
    block->next = __atomic_exchange_n(&blocks, block, __ATOMIC_RELAXED);
    return block->data;
}

char *keep_text(struct myco_slice slice)
{
    char *copy = keep(slice.size + 1);
    return slice.size ? memcpy(copy, slice.data, slice.size) : copy;
}

static void parse_line(struct call *call, char *line)
{
    char *rest;
    call->id = (unsigned)strtoul(line, &rest, 10);
    call->actor = (unsigned)strtoul(rest, &rest, 10);
    call->verb = strtok_r(rest, " \n", &rest);
    for (char *word;
         call->argument_count < ARGUMENTS_MAX && (word = strtok_r(NULL, " \n", &rest));) {
        for (char *plus; (plus = strchr(word, '+'));) *plus = ' ';
        call->names[call->argument_count] = strsep(&word, "=");
        call->values[call->argument_count++] = word;
    }
    call->form = count_of(call, "form");
}

void read_program(const char *path)
{
    char line[4096];
    FILE *file = fopen(path, "r");
    if (!file) {
        perror(path);
        exit(2);
    }
    driver.calls = keep(LINES_MAX * sizeof *driver.calls);
    while (driver.call_count < LINES_MAX && fgets(line, sizeof line, file))
        if (line[0] >= '0' && line[0] <= '9')
            parse_line(&driver.calls[driver.call_count++], keep_text(myco_str(line)));
    fclose(file);
}

struct call *find_call(const char *id)
{
    unsigned long wanted = id ? strtoul(id + (id[0] == '@'), NULL, 10) : 0;
    for (size_t i = 0; i < driver.call_count; i++)
        if (driver.calls[i].id == wanted) return &driver.calls[i];
    return NULL;
}

const char *text(const struct call *call, const char *name)
{
    for (unsigned i = 0; i < call->argument_count; i++)
        if (strcmp(call->names[i], name) == 0) return call->values[i];
    return NULL;
}

int64_t number(const struct call *call, const char *name)
{
    const char *value = text(call, name);
    return value ? strtoll(value, NULL, 10) : 0;
}

unsigned count_of(const struct call *call, const char *name)
{
    return (unsigned)number(call, name);
}

bool is(const struct call *call, const char *name, const char *value)
{
    const char *found = text(call, name);
    return found && strcmp(found, value) == 0;
}

struct myco_slice expand(const char *value)
{
    const char *mark = value ? strchr(value, '~') : NULL;
    if (!mark) return myco_str(value);
    size_t size = strtoul(mark + 1, NULL, 10), name_size = (size_t)(mark + 1 - value);
    char *padded = keep(size);
    for (size_t i = 0; i < size; i++) padded[i] = value[i % name_size];
    return myco_bytes(padded, size);
}

struct myco_slice bytes(const struct call *call, const char *name)
{
    return expand(text(call, name));
}

size_t split(const char *list, char separator, char *parts[ITEMS_MAX])
{
    size_t count = 0;
    char *rest = keep_text(myco_str(list));
    while (rest && count < ITEMS_MAX) parts[count++] = strsep(&rest, (char[]){separator, 0});
    return count;
}
