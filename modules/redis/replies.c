/* What the core says, as clients hear it. */
#include "redis/server.h"

size_t redis_count_commands(struct myco_slice commands)
{
    struct myco_resp_reader reader = {.argument_max = SIZE_MAX / 4,
        .command_max = SIZE_MAX / 4,
        .count_max = MYCO_RESP_ARGUMENTS_MAX};
    size_t count = 0, at = 0;
    while (at < commands.size) {
        struct myco_slice rest = {(const char *)commands.data + at, commands.size - at};
        if (myco_resp_read(&reader, rest) != MYCO_RESP_COMMAND) break;
        at += reader.at;
        count++;
        myco_resp_next(&reader);
    }
    myco_resp_reader_free(&reader);
    return count;
}

/* LOADING is what clients try again: so it is only said of what certainly did not happen. */
static const char *code_of(int status)
{
    switch (status) {
    case MYCO_EUNAVAILABLE:
    case MYCO_ETIMEDOUT:
    case MYCO_EFULL:
    case MYCO_ECLOSED:
    case MYCO_ECANCELED:
    case MYCO_EVERSION: return "LOADING";
    case MYCO_ENOSPC:
    case MYCO_ENOMEM: return "OOM";
    default: return "ERR";
    }
}

void redis_reply_failure(
    struct redis_connection *connection, const struct myco_result *result, size_t count)
{
    const char *message = result->message ? result->message : "";
    while (count--) {
        if (result->status == MYCO_EUNKNOWN)
            myco_resp_error(&connection->out, "ERR outcome unknown: %s", message);
        else
            myco_resp_error(&connection->out, "%s %s", code_of(result->status), message);
    }
}

bool redis_read_head(struct myco_reader *in, char sign, int64_t *number)
{
    const char *from = (const char *)in->at;
    const char *end = myco_read_left(in) ? memchr(from, '\n', myco_read_left(in)) : NULL;
    if (!end || end - from < 3 || *from != sign) return false;
    in->at = (const uint8_t *)end + 1;
    return myco_resp_number(myco_bytes(from + 1, (size_t)(end - from) - 2), number);
}
