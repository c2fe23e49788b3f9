/* See shell.h. The command inherits its three standard handles, and no others. */
#include "platform/shell.h"

#include <errno.h>
#include <fcntl.h>
#include <io.h>
#include <wchar.h>

#include "platform/windows/wide.h"

#define COMMAND_MAX 8192 /* the limit of cmd.exe, in characters */

/* Starts cmd.exe from the system directory, as a search would begin in the working directory. */
static int create_process(struct myco_os_shell *shell, const char *command, STARTUPINFOEXW *startup)
{
    static const wchar_t options[] = L"cmd.exe /d /s /c \"";
    wchar_t program[MAX_PATH + 16], line[ARRAYSIZE(options) + COMMAND_MAX];
    PROCESS_INFORMATION process;
    if (!GetSystemDirectoryW(program, MAX_PATH)) return -myco__os_last_error();
    wcscat(program, L"\\cmd.exe");
    wcscpy(line, options);
    int rc = myco__os_to_wide(command, line + wcslen(line), COMMAND_MAX);
    if (rc) return -rc;
    wcscat(line, L"\"");
    DWORD flags = EXTENDED_STARTUPINFO_PRESENT | (GetConsoleCP() ? 0 : CREATE_NO_WINDOW);
    if (!CreateProcessW(
            program, line, NULL, NULL, TRUE, flags, NULL, NULL, &startup->StartupInfo, &process))
        return -myco__os_last_error();
    CloseHandle(process.hThread);
    shell->process = (intptr_t)process.hProcess;
    return 0;
}

static int create_process_with(struct myco_os_shell *shell, const char *command, HANDLE handles[3])
{
    void *attributes[32]; /* A list of one attribute takes 48 bytes. */
    SIZE_T size = sizeof attributes;
    STARTUPINFOEXW startup = {.StartupInfo = {.cb = sizeof startup,
                                  .dwFlags = STARTF_USESTDHANDLES,
                                  .hStdInput = handles[0],
                                  .hStdOutput = handles[1],
                                  .hStdError = handles[2]},
        .lpAttributeList = (void *)attributes};
    if (!InitializeProcThreadAttributeList(startup.lpAttributeList, 1, 0, &size))
        return -myco__os_last_error();
    int rc = UpdateProcThreadAttribute(startup.lpAttributeList, 0,
                 PROC_THREAD_ATTRIBUTE_HANDLE_LIST, handles, 3 * sizeof *handles, NULL, NULL)
                 ? create_process(shell, command, &startup)
                 : -myco__os_last_error();
    DeleteProcThreadAttributeList(startup.lpAttributeList);
    return rc;
}

/* Returns an inheritable copy of a handle, or the null device if this process lacks the handle. */
static HANDLE inheritable(HANDLE handle)
{
    SECURITY_ATTRIBUTES inherit = {.nLength = sizeof inherit, .bInheritHandle = TRUE};
    HANDLE self = GetCurrentProcess(), copy;
    if ((intptr_t)handle > 0 &&
        DuplicateHandle(self, handle, self, &copy, 0, TRUE, DUPLICATE_SAME_ACCESS))
        return copy;
    return CreateFileW(L"NUL", GENERIC_READ | GENERIC_WRITE, FILE_SHARE_READ | FILE_SHARE_WRITE,
        &inherit, OPEN_EXISTING, 0, NULL);
}

/* Spawns the shell, with `fd` (unless -1) as its descriptor `child_fd`. */
static int spawn_shell(struct myco_os_shell *shell, const char *command, int fd, int child_fd)
{
    static const DWORD standard[] = {STD_INPUT_HANDLE, STD_OUTPUT_HANDLE, STD_ERROR_HANDLE};
    HANDLE handles[3];
    for (int i = 0; i < 3; i++)
        handles[i] =
            inheritable(i == child_fd ? (HANDLE)_get_osfhandle(fd) : GetStdHandle(standard[i]));
    int rc = create_process_with(shell, command, handles);
    for (int i = 0; i < 3; i++) CloseHandle(handles[i]);
    return rc;
}

static int spawn_piped(struct myco_os_shell *shell, const char *command, const char *mode)
{
    int pipe_fds[2], child_fd = *mode == 'r';
    if (_pipe(pipe_fds, 0, _O_BINARY | _O_NOINHERIT)) return errno;
    int child_end = pipe_fds[child_fd], parent_end = pipe_fds[!child_fd];
    shell->stream = _fdopen(parent_end, mode);
    int rc = shell->stream ? spawn_shell(shell, command, child_end, child_fd) : errno;
    _close(child_end);
    if (!shell->stream)
        _close(parent_end);
    else if (rc)
        fclose(shell->stream);
    return rc;
}

int myco_os_shell_start(struct myco_os_shell *shell, const char *command, const char *mode)
{
    *shell = (struct myco_os_shell){0};
    return mode ? spawn_piped(shell, command, mode) : spawn_shell(shell, command, -1, -1);
}

int myco_os_shell_wait(struct myco_os_shell *shell)
{
    HANDLE process = (HANDLE)shell->process;
    DWORD status = 0;
    if (shell->stream) fclose(shell->stream);
    WaitForSingleObject(process, INFINITE);
    int rc = GetExitCodeProcess(process, &status) ? 0 : -myco__os_last_error();
    CloseHandle(process);
    shell->status = (int)status;
    return rc;
}
