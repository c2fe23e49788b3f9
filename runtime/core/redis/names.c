/* The table of Redis' commands, and finding one in it. */
#include "core/redis/names.h"

#include <pthread.h>

#define NAME_SIZE_MAX 24
#define INDEX_SIZE    1024 /* a power of two, some times the number of commands */

_Static_assert(REDIS_COMMAND_COUNT * 2 < INDEX_SIZE, "names are found at their place, or near it");

const struct redis_name redis_names[REDIS_COMMAND_COUNT] = {
#define X(name, arity, flags, first, last, step, family, doc)                                      \
    {#name, arity, flags, first, last, step, #family, doc},
    REDIS_AT_PRIMARY(X) REDIS_TALK(X) REDIS_SCRIPT_TALK(X)
#undef X
};

static uint16_t places[INDEX_SIZE]; /* command + 1; 0 is free */
static pthread_once_t once = PTHREAD_ONCE_INIT;

static uint32_t place_of(const char *name, size_t size)
{
    uint32_t hash = (uint32_t)size;
    for (size_t i = 0; i < size; i++) hash = hash * 31 + ((uint32_t)name[i] | 32);
    return (hash ^ hash >> 9) % INDEX_SIZE;
}

static void fill_index(void)
{
    for (unsigned i = 0; i < REDIS_COMMAND_COUNT; i++) {
        uint32_t place = place_of(redis_names[i].name, strlen(redis_names[i].name));
        while (places[place]) place = (place + 1) % INDEX_SIZE;
        places[place] = (uint16_t)(i + 1);
    }
}

bool redis_is_word(struct myco_slice given, const char *word)
{
    const char *letters = given.data;
    for (size_t i = 0; i < given.size; i++) {
        char letter = letters[i] >= 'A' && letters[i] <= 'Z' ? (char)(letters[i] | 32) : letters[i];
        if (!word[i] || letter != word[i]) return false;
    }
    return !word[given.size];
}

enum redis_command redis_find_command(struct myco_slice name)
{
    pthread_once(&once, fill_index);
    if (name.size > NAME_SIZE_MAX) return REDIS_COMMAND_COUNT;
    uint32_t place = place_of(name.data, name.size);
    for (; places[place]; place = (place + 1) % INDEX_SIZE)
        if (redis_is_word(name, redis_names[places[place] - 1].name))
            return (enum redis_command)(places[place] - 1);
    return REDIS_COMMAND_COUNT;
}

bool redis_arity_fits(enum redis_command command, size_t count)
{
    int arity = redis_names[command].arity;
    return arity < 0 ? count >= (size_t)-arity : count == (size_t)arity;
}
