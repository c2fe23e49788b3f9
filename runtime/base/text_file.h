/* The encoding of text files that users write. Notepad and PowerShell may begin such a file with a
 * byte order mark, or save it as UTF-16. */
#pragma once

#include <stddef.h>

struct myco_err;

/* Removes a byte order mark from the first `*size` bytes of a file. Fails if the file is UTF-16. */
int myco_text_file_decode(const char *path, char *text, size_t *size, struct myco_err *err);
