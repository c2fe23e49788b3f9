/* See process.h. The C library's `argv` and getenv() use the ANSI code page, so neither is used. */
#include "platform/process.h"

#include <fcntl.h>
#include <io.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>
/* This header needs the one above. */
#include <shellapi.h>

#include "platform/thread.h"
#include "platform/windows/wide.h"

#define KILLED_STATUS 137 /* what a POSIX shell reports after SIGKILL */

const bool myco_os_is_windows = true;

/* Returns a string from malloc(), or NULL. */
static char *to_utf8(const wchar_t *wide)
{
    size_t size = 3 * wcslen(wide) + 1;
    char *text = malloc(size);
    if (text && myco__os_from_wide(wide, text, size) == 0) return text;
    free(text);
    return NULL;
}

/* ── Programs ── */

/* The console belongs to the shell, so its settings are restored at exit. */
static struct {
    UINT code_page;
    HANDLE output;
    DWORD mode;
} console;

static void restore_console(void)
{
    fflush(NULL);
    SetConsoleOutputCP(console.code_page);
    SetConsoleMode(console.output, console.mode);
}

static void prepare_console(void)
{
    console.output = GetStdHandle(STD_OUTPUT_HANDLE);
    if (!GetConsoleMode(console.output, &console.mode)) {
        console.output = GetStdHandle(STD_ERROR_HANDLE);
        if (!GetConsoleMode(console.output, &console.mode)) return;
    }
    console.code_page = GetConsoleOutputCP();
    SetConsoleOutputCP(CP_UTF8);
    SetConsoleMode(console.output,
        console.mode | ENABLE_PROCESSED_OUTPUT | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
    atexit(restore_console);
}

/* The arguments are never freed, like those of the C library. */
static int convert_arguments(int *argc, char ***argv)
{
    wchar_t **wide = CommandLineToArgvW(GetCommandLineW(), argc);
    *argv = wide ? calloc((size_t)*argc + 1, sizeof **argv) : NULL;
    int rc = *argv ? 0 : UV_ENOMEM;
    for (int i = 0; rc == 0 && i < *argc; i++)
        if (!((*argv)[i] = to_utf8(wide[i]))) rc = UV_ECHARSET;
    LocalFree(wide);
    return rc;
}

int myco_os_program_init(int *argc, char ***argv)
{
    /* A dialog about a missing DLL or an empty drive would block a service. */
    SetErrorMode(GetErrorMode() | SEM_FAILCRITICALERRORS);
    /* The console ends each typed line with CR LF, which text mode turns into LF. */
    if (uv_guess_handle(0) != UV_TTY) _setmode(0, _O_BINARY);
    _setmode(1, _O_BINARY);
    _setmode(2, _O_BINARY);
    setvbuf(stderr, NULL, _IONBF, 0); /* The C library may buffer it if it is redirected. */
    prepare_console();
    return convert_arguments(argc, argv);
}

void myco_os_reserve_closed_stdio(void)
{
    /* The C library reserves descriptors 0 to 2, even if they have no handle. */
}

void myco_os_exit_now(int status)
{
    for (;;) TerminateProcess(GetCurrentProcess(), (UINT)status);
}

void myco_os_kill_self(void)
{
    myco_os_exit_now(KILLED_STATUS);
}

int myco_os_start_reaper(void)
{
    return 0; /* Windows has no zombie processes. */
}

/* ── The environment ── */

/* The last value of each variable that was read, so that callers need not free it. */
struct variable {
    struct variable *next;
    char *value;
    char name[];
};

static myco_mutex variables_mutex = MYCO_MUTEX_INIT;
static struct variable *variables;

static char *read_variable(const char *name)
{
    enum { VALUE_MAX = 32768 }; /* the limit of Windows, in characters */
    wchar_t wide_name[1024];
    if (myco__os_to_wide(name, wide_name, ARRAYSIZE(wide_name))) return NULL;
    wchar_t *wide = malloc(VALUE_MAX * sizeof *wide);
    if (!wide) return NULL;
    *wide = L'\0';
    SetLastError(ERROR_SUCCESS); /* An empty value also has length 0. */
    DWORD length = GetEnvironmentVariableW(wide_name, wide, VALUE_MAX);
    bool is_set = length > 0 ? length < VALUE_MAX : GetLastError() == ERROR_SUCCESS;
    char *value = is_set ? to_utf8(wide) : NULL;
    free(wide);
    return value;
}

static struct variable *find_or_add_variable(const char *name)
{
    for (struct variable *variable = variables; variable; variable = variable->next)
        if (strcmp(variable->name, name) == 0) return variable;
    size_t name_size = strlen(name) + 1;
    struct variable *added = calloc(1, sizeof *added + name_size);
    if (!added) return NULL;
    memcpy(added->name, name, name_size);
    added->next = variables;
    return variables = added;
}

const char *myco_os_getenv(const char *name)
{
    char *value = read_variable(name);
    if (!value) return NULL;
    myco_mutex_lock(&variables_mutex);
    struct variable *variable = find_or_add_variable(name);
    if (variable && (!variable->value || strcmp(variable->value, value) != 0)) {
        char *outdated = variable->value;
        variable->value = value;
        value = outdated;
    }
    const char *current = variable ? variable->value : NULL;
    myco_mutex_unlock(&variables_mutex);
    free(value);
    return current;
}

const char *myco_os_secure_getenv(const char *name)
{
    return myco_os_getenv(name); /* Windows has no setuid programs. */
}
