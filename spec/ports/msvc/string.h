/* Stands in for the header of MSVC's C library, which is not available on Linux. */
#include <stddef.h>

#ifdef __cplusplus
extern "C"
#endif
    size_t
    strlen(const char *text);
