/* See text_file.h. */
#include "base/text_file.h"

#include <string.h>

#include "base/err.h"

int myco_text_file_decode(const char *path, char *text, size_t *size, struct myco_err *err)
{
    if (*size >= 2 && (memcmp(text, "\xFF\xFE", 2) == 0 || memcmp(text, "\xFE\xFF", 2) == 0))
        return myco_err(
            err, MYCO_EINVAL, "%s: the file is encoded as UTF-16: save it as UTF-8", path);
    if (*size >= 3 && memcmp(text, "\xEF\xBB\xBF", 3) == 0) {
        *size -= 3;
        memmove(text, text + 3, *size);
    }
    return 0;
}
