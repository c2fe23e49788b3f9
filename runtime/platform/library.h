/* Shared libraries. Paths are UTF-8. */
#pragma once

#include <stddef.h>

/* The file name extension of loadable modules: ".so" or ".dll". */
extern const char myco_os_module_suffix[];

/* Loads a library, without adding its symbols to the process's global ones. A name without a
 * directory is searched for as the system does, but on Windows never in the working directory. On
 * failure, returns NULL and writes a message that names the file. */
void *myco_os_library_open(const char *path, char *error, size_t error_size);

void myco_os_library_close(void *library);

/* Returns the address of an exported symbol, or NULL. */
void *myco_os_library_symbol(void *library, const char *name);

/* Returns the definition to which the dynamic linker binds `name` in a newly loaded library, or
 * NULL. It is always NULL on Windows, where each import names its library. */
void *myco_os_global_symbol(const char *name);

/* Returns the address of a symbol of the library or program that contains `address`, or NULL. */
void *myco_os_symbol_beside(const void *address, const char *name);

/* Returns the base address of the library or program that contains `address`, or NULL. */
const void *myco_os_library_base(const void *address);
