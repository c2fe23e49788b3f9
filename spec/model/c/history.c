/* Prints the history, whose format ../history.lua describes. */
#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>

#include "driver.h"

#define NAME_SIZE_MAX 32

struct word {
    struct word *next;
    const char *text;
    unsigned count;
};

static pthread_mutex_t output_mutex = PTHREAD_MUTEX_INITIALIZER;
static struct word *words;

void record_begin(struct record *record)
{
    *record = (struct record){0};
    record->stream = open_memstream(&record->text, &record->size);
    if (!record->stream) abort();
}

/* Returns the length of the `NAME~` with which a padded value starts, or 0. */
static size_t padding_name_size(const char *value, size_t size)
{
    size_t length = 0;
    while (length < size && (isalnum((unsigned char)value[length]) || value[length] == '!'))
        length++;
    return length && length < size && value[length] == '~' ? length + 1 : 0;
}

static void write_value(FILE *stream, struct myco_slice slice)
{
    const char *value = slice.data;
    size_t name_size = padding_name_size(value, slice.size);
    for (size_t i = 0; i < (name_size ? name_size : slice.size); i++) {
        unsigned char byte = (unsigned char)value[i];
        fprintf(stream, isgraph(byte) && !strchr("%,:", byte) ? "%c" : "%%%02X", byte);
    }
    if (!name_size) return;
    if (memcmp(value, value + name_size, slice.size - name_size) == 0)
        fprintf(stream, "%zu", slice.size);
    else
        fputs("corrupt", stream);
}

void record_text(struct record *record, const char *name, struct myco_slice value)
{
    if (name)
        fprintf(record->stream, " %s=", name);
    else
        fputc(':', record->stream);
    write_value(record->stream, value);
}

void record_number(struct record *record, const char *name, int64_t value)
{
    char digits[24];
    snprintf(digits, sizeof digits, "%" PRId64, value);
    record_text(record, name, myco_str(digits));
}

void record_item(struct record *record, struct myco_slice first)
{
    if (record->item_count++) fputc(',', record->stream);
    write_value(record->stream, first);
}

void record_event(struct record *record, const char *kind)
{
    record_begin(record);
    record_text(record, "kind", myco_str(kind));
}

static void print_line(const char *kind, const char *subject, const char *fields)
{
    pthread_mutex_lock(&output_mutex);
    struct myco_test *test = __atomic_load_n(&driver.test, __ATOMIC_ACQUIRE);
    printf("%" PRIu64 " %s %s%s\n", test ? myco_test_time_ms(test) : 0, kind, subject, fields);
    fflush(stdout);
    pthread_mutex_unlock(&output_mutex);
}

void record_print(struct record *record, const char *kind, unsigned id)
{
    char subject[16];
    snprintf(subject, sizeof subject, "%u", id);
    fclose(record->stream);
    /* What the handles report while the cluster is torn down is no part of the history. */
    if (!__atomic_load_n(&driver.has_ended, __ATOMIC_ACQUIRE))
        print_line(kind, subject, record->text);
    free(record->text);
}

static struct word *find_word(const char *wanted)
{
    struct word *word = words;
    while (word && strcmp(word->text, wanted) != 0) word = word->next;
    return word;
}

unsigned count_word(const char *format, ...)
{
    char formatted[160];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(formatted, sizeof formatted, format, arguments);
    va_end(arguments);
    pthread_mutex_lock(&output_mutex);
    struct word *word = find_word(formatted);
    if (!word) {
        word = keep(sizeof *word);
        *word = (struct word){.next = words, .text = keep_text(myco_str(formatted))};
        words = word;
    }
    unsigned count = ++word->count;
    pthread_mutex_unlock(&output_mutex);
    return count;
}

bool has_word(const char *word)
{
    pthread_mutex_lock(&output_mutex);
    bool is_found = find_word(word);
    pthread_mutex_unlock(&output_mutex);
    return is_found;
}

void note_use(const char *name)
{
    if (count_word("used %s", name) == 1) print_line("used", name, "");
}

void note_option(const char *type, const char *field, const void *value, size_t size)
{
    static const char zeros[64];
    char name[128];
    snprintf(name, sizeof name, "%s.%s", type, field);
    if (memcmp(value, zeros, size) != 0) note_use(name);
}

char action_of(const char *scope, struct myco_slice payload)
{
    char head[NAME_SIZE_MAX + 1] = "", name[NAME_SIZE_MAX + 1], actions[NAME_SIZE_MAX + 1];
    if (payload.size)
        memcpy(head, payload.data, payload.size < NAME_SIZE_MAX ? payload.size : NAME_SIZE_MAX);
    if (sscanf(head, "%32[a-z0-9]!%32[a-zA-Z]", name, actions) != 2) return 0;
    if (actions[0] == 'F') return 'f';
    unsigned delivery = count_word("%s/%s", scope, name);
    if (delivery > strlen(actions)) return 0;
    return actions[delivery - 1];
}
