/* Helpers that fill a struct myco_err. The error codes are public, and listed in mycorrizal.h. */
#pragma once

#include <stdarg.h>

#include "mycorrizal.h"
#include "platform/optional_result.h"
#include "platform/text.h"

/* Fills `err`, which may be NULL, and returns `code`, as in `return myco_err(err, MYCO_EIO, …)`. */
MYCO_OPTIONAL_RESULT int myco_err(struct myco_err *err, int code, const char *format, ...)
    MYCO_PRINTF(3, 4);

/* Returns the thread's error for calls without an `err` argument. myco_last_error() reads it. */
struct myco_err *myco_thread_err(void);

/* Copies a caller's option struct, which starts with its size, into the `size` bytes of `options`.
 * Fields that an older program lacks are zeroed, as are all if `given` is NULL. `size_min` is the
 * struct's size in its first release. Returns EINVAL if the struct was not initialised with
 * TYPE_INIT, or sets a field that only a newer library knows. */
int myco_copy_options(void *options, size_t size, size_t size_min, const void *given,
    const char *type, struct myco_err *err);

/* Like myco_err(), but takes an errno value, whose text it appends to the message. */
MYCO_OPTIONAL_RESULT int myco_err_sys(struct myco_err *err, int errnum, const char *format, ...)
    MYCO_PRINTF(3, 4);

/* Passes on the failure `code` of a call that received `err`: prefixes the message with the
 * formatted text and ": ", and returns `code`. If the call did not fill in `err`, the code's
 * standard text is the message. The result is never 0. */
MYCO_OPTIONAL_RESULT int myco_err_wrap(struct myco_err *err, int code, const char *format, ...)
    MYCO_PRINTF(3, 4);

/* Returns the code of a failed call that reports it only in `err`, such as one that returns NULL.
 * The result is never 0, even if `err` is NULL or was not filled in. */
int myco_err_code(const struct myco_err *err);

/* Maps an errno value to an error code, such as EDQUOT to MYCO_ENOSPC. The default is MYCO_EIO. */
int myco_err_from_errno(int errnum);
