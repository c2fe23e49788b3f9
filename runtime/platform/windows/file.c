/* Opens, reads and writes files. The C library only supplies the descriptors and streams, because
 * it opens files in a way that prevents other programs from renaming them. */
#include "platform/file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <string.h>

#include "platform/clock.h"
#include "platform/fopen_mode.h"
#include "platform/thread.h"
#include "platform/windows/file_internal.h"

#define TRANSFER_SIZE_MAX ((DWORD)16 << 20) /* Network drives can reject much larger transfers. */
#define AT_POSITION       UINT64_MAX        /* as an offset: the handle's own position */
#define UNIX_EPOCH_100NS  UINT64_C(116444736000000000) /* Windows counts from 1601. */
#define NT_DELETE_PENDING ((LONG)0xC0000056)

static LONG(WINAPI *last_nt_status)(void);

static void find_last_nt_status(void)
{
    FARPROC function = GetProcAddress(GetModuleHandleW(L"ntdll.dll"), "RtlGetLastNtStatus");
    last_nt_status = (LONG(WINAPI *)(void))(void (*)(void))function;
}

/* CreateFileW() denies access to a file that is being deleted. Only the kernel's status tells that
 * from a lack of permission. */
static int create_file(const wchar_t *path, DWORD access, SECURITY_ATTRIBUTES *security,
    DWORD disposition, DWORD attributes, HANDLE *handle)
{
    static myco_once once = MYCO_ONCE_INIT;
    myco_call_once(&once, find_last_nt_status);
    *handle = CreateFileW(path, access, MYCO__SHARE_ALL, security, disposition, attributes, NULL);
    int result = myco__os_result(*handle != INVALID_HANDLE_VALUE);
    bool is_deleted = result == -EACCES && last_nt_status && last_nt_status() == NT_DELETE_PENDING;
    return is_deleted ? -ENOENT : result;
}

/* Takes ownership of `handle`. */
static int to_descriptor(HANDLE handle, int flags)
{
    int fd =
        _open_osfhandle((intptr_t)handle, _O_NOINHERIT | (flags & MYCO_OS_APPEND ? _O_APPEND : 0));
    if (fd >= 0) return fd;
    CloseHandle(handle);
    return -EMFILE;
}

static DWORD access_rights(int flags)
{
    DWORD access = FILE_READ_ATTRIBUTES;
    if (flags & MYCO_OS_READ) access |= FILE_GENERIC_READ;
    if (flags & MYCO_OS_WRITE) access |= FILE_GENERIC_WRITE;
    /* Writes through a handle that may only append are atomic, as with O_APPEND. */
    return flags & MYCO_OS_APPEND ? access & ~(DWORD)FILE_WRITE_DATA : access;
}

static DWORD creation_disposition(int flags)
{
    if (flags & MYCO_OS_EXCLUSIVE) return CREATE_NEW;
    return flags & MYCO_OS_CREATE ? OPEN_ALWAYS : OPEN_EXISTING;
}

static bool is_directory(const wchar_t *path)
{
    DWORD attributes = GetFileAttributesW(path);
    return attributes != INVALID_FILE_ATTRIBUTES && (attributes & FILE_ATTRIBUTE_DIRECTORY);
}

int myco__os_open(const wchar_t *path, int flags, DWORD attributes)
{
    SECURITY_ATTRIBUTES security;
    int result = myco__os_security_attributes(flags, &security);
    if (result < 0) return result;
    HANDLE handle;
    result = create_file(
        path, access_rights(flags), &security, creation_disposition(flags), attributes, &handle);
    LocalFree(security.lpSecurityDescriptor);
    if (result < 0) return result == -EACCES && is_directory(path) ? -EISDIR : result;

    /* CREATE_ALWAYS would reset the file's attributes, and fails on a hidden file. */
    int fd = to_descriptor(handle, flags);
    if (fd < 0 || !(flags & MYCO_OS_TRUNCATE) || GetFileType(handle) != FILE_TYPE_DISK) return fd;
    result = myco_os_file_truncate(fd, 0);
    if (result < 0) _close(fd);
    return result < 0 ? result : fd;
}

static int open_utf8(const char *path, int flags, DWORD attributes)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(path, wide);
    return result < 0 ? result : myco__os_open(wide, flags, attributes);
}

int myco_os_file_open(const char *path, int flags)
{
    return open_utf8(path, flags, 0);
}

FILE *myco_os_fopen(const char *path, const char *mode)
{
    const char binary_mode[] = {mode[0], 'b', strchr(mode, '+') ? '+' : '\0', '\0'};
    int fd = myco_os_file_open(path, myco__os_mode_flags(mode));
    FILE *stream = fd < 0 ? NULL : _fdopen(fd, binary_mode);
    if (stream) return stream;
    if (fd >= 0) _close(fd);
    errno = fd < 0 ? -fd : EMFILE;
    return NULL;
}

int myco_os_file_open_temporary(int flags)
{
    char directory[MYCO_OS_PATH_MAX], path[MYCO_OS_PATH_MAX + 32];
    uint64_t number;
    int result = myco_os_temp_dir(directory);
    if (result < 0) return result;
    myco_os_random(&number, sizeof number);
    snprintf(path, sizeof path, "%s/mycorrizal-%016" PRIx64, directory, number);
    flags |= MYCO_OS_READ | MYCO_OS_WRITE | MYCO_OS_CREATE | MYCO_OS_EXCLUSIVE | MYCO_OS_PRIVATE;
    return open_utf8(path, flags, FILE_ATTRIBUTE_TEMPORARY | FILE_FLAG_DELETE_ON_CLOSE);
}

int myco_os_file_duplicate(int fd)
{
    HANDLE self = GetCurrentProcess(), handle = myco__os_handle(fd), copy;
    if (handle == INVALID_HANDLE_VALUE) return -EBADF; /* This value also means "this process". */
    if (!DuplicateHandle(self, handle, self, &copy, 0, FALSE, DUPLICATE_SAME_ACCESS))
        return myco__os_last_error();
    return to_descriptor(copy, 0);
}

void myco_os_file_close(int fd)
{
    _close(fd);
}

/* Returns the argument with which ReadFile() and WriteFile() start at `offset` + `done`. */
static OVERLAPPED *start_at(uint64_t offset, size_t done, OVERLAPPED *start)
{
    if (offset == AT_POSITION) return NULL;
    offset += done;
    *start = (OVERLAPPED){.Offset = (DWORD)offset, .OffsetHigh = (DWORD)(offset >> 32)};
    return start;
}

static DWORD transfer_size(size_t size)
{
    return size < TRANSFER_SIZE_MAX ? (DWORD)size : TRANSFER_SIZE_MAX;
}

static int64_t read_all(int fd, char *bytes, size_t size, uint64_t offset)
{
    size_t done = 0;
    for (DWORD count = 1; count > 0 && done < size; done += count) {
        OVERLAPPED start;
        if (ReadFile(myco__os_handle(fd), bytes + done, transfer_size(size - done), &count,
                start_at(offset, done, &start)))
            continue;
        if (GetLastError() == ERROR_HANDLE_EOF || GetLastError() == ERROR_BROKEN_PIPE) break;
        return myco__os_last_error();
    }
    return (int64_t)done;
}

static int write_all(int fd, const char *bytes, size_t size, uint64_t offset)
{
    DWORD count;
    for (size_t done = 0; done < size; done += count) {
        OVERLAPPED start;
        if (!WriteFile(myco__os_handle(fd), bytes + done, transfer_size(size - done), &count,
                start_at(offset, done, &start)))
            return myco__os_last_error();
        if (count == 0) return -EIO;
    }
    return 0;
}

int64_t myco_os_file_read(int fd, void *bytes, size_t size)
{
    return read_all(fd, bytes, size, AT_POSITION);
}

int64_t myco_os_file_read_at(int fd, void *bytes, size_t size, uint64_t offset)
{
    return offset > INT64_MAX ? -EINVAL : read_all(fd, bytes, size, offset);
}

int myco_os_file_write(int fd, const void *bytes, size_t size)
{
    return write_all(fd, bytes, size, AT_POSITION);
}

int myco_os_file_write_at(int fd, const void *bytes, size_t size, uint64_t offset)
{
    return offset > INT64_MAX ? -EINVAL : write_all(fd, bytes, size, offset);
}

static int set_size(HANDLE handle, uint64_t size)
{
    FILE_END_OF_FILE_INFO end = {.EndOfFile.QuadPart = (LONGLONG)size};
    return myco__os_result(SetFileInformationByHandle(handle, FileEndOfFileInfo, &end, sizeof end));
}

int myco_os_file_truncate(int fd, uint64_t size)
{
    int result = set_size(myco__os_handle(fd), size);
    if (result != -EACCES) return result;
    /* A handle that was opened for appending lacks the right to shorten the file. */
    HANDLE writable = ReOpenFile(myco__os_handle(fd), FILE_GENERIC_WRITE, MYCO__SHARE_ALL, 0);
    if (writable == INVALID_HANDLE_VALUE) return myco__os_last_error();
    result = set_size(writable, size);
    CloseHandle(writable);
    return result;
}

int myco_os_file_sync(int fd)
{
    return myco__os_result(FlushFileBuffers(myco__os_handle(fd)));
}

int myco_os_file_sync_all(int fd)
{
    return myco_os_file_sync(fd);
}

int myco_os_file_preallocate(int fd, uint64_t offset, uint64_t size)
{
    HANDLE handle = myco__os_handle(fd);
    FILE_STANDARD_INFO now;
    FILE_ALLOCATION_INFO wanted = {.AllocationSize.QuadPart = (LONGLONG)(offset + size)};
    if (!GetFileInformationByHandleEx(handle, FileStandardInfo, &now, sizeof now))
        return myco__os_last_error();
    /* A smaller allocation would truncate the file. */
    if (wanted.AllocationSize.QuadPart <= now.EndOfFile.QuadPart ||
        wanted.AllocationSize.QuadPart <= now.AllocationSize.QuadPart)
        return 0;
    int result = myco__os_result(
        SetFileInformationByHandle(handle, FileAllocationInfo, &wanted, sizeof wanted));
    return result == -ENOSYS ? 0 : result;
}

/* Windows chooses this only when a file is opened. */
bool myco_os_file_set_direct(int fd, bool is_direct)
{
    (void)fd, (void)is_direct;
    return false;
}

/* A file has holes only if its writer marked it as sparse, so they are not looked for. */
int64_t myco_os_file_next_data(int fd, int64_t offset)
{
    (void)fd;
    return offset;
}

int myco__os_open_existing(const wchar_t *path, DWORD access, DWORD attributes, HANDLE *handle)
{
    return create_file(
        path, access, NULL, OPEN_EXISTING, attributes | FILE_FLAG_BACKUP_SEMANTICS, handle);
}

int myco__os_open_existing_utf8(const char *path, DWORD access, HANDLE *handle)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(path, wide);
    return result < 0 ? result : myco__os_open_existing(wide, access, 0, handle);
}

static uint64_t join_halves(DWORD high, DWORD low)
{
    return (uint64_t)high << 32 | low;
}

int64_t myco__os_unix_ns(FILETIME time)
{
    return (
        int64_t)((join_halves(time.dwHighDateTime, time.dwLowDateTime) - UNIX_EPOCH_100NS) * 100);
}

/* The 64-bit file index is not unique on ReFS, but other file systems may have nothing else. */
static struct myco_os_file_id file_id(HANDLE handle, const BY_HANDLE_FILE_INFORMATION *file)
{
    FILE_ID_INFO full;
    uint64_t halves[2] = {join_halves(file->nFileIndexHigh, file->nFileIndexLow), 0};
    if (GetFileInformationByHandleEx(handle, FileIdInfo, &full, sizeof full))
        memcpy(halves, &full.FileId, sizeof halves);
    return (struct myco_os_file_id){file->dwVolumeSerialNumber, halves[0], halves[1]};
}

int myco__os_handle_info(HANDLE handle, struct myco_os_file_info *info)
{
    BY_HANDLE_FILE_INFORMATION file;
    DWORD type = GetFileType(handle);
    *info = (struct myco_os_file_info){.type = MYCO_OS_SPECIAL_FILE};
    if (type == FILE_TYPE_CHAR || type == FILE_TYPE_PIPE) return 0;
    if (!GetFileInformationByHandle(handle, &file)) return myco__os_last_error();
    bool is_file = !(file.dwFileAttributes & FILE_ATTRIBUTE_DIRECTORY);
    info->type = is_file ? MYCO_OS_REGULAR_FILE : MYCO_OS_DIRECTORY;
    info->id = file_id(handle, &file);
    info->size = join_halves(file.nFileSizeHigh, file.nFileSizeLow);
    info->modified_ns = myco__os_unix_ns(file.ftLastWriteTime);
    info->is_read_only = is_file && (file.dwFileAttributes & FILE_ATTRIBUTE_READONLY);
    return 0;
}

int myco_os_file_info(int fd, struct myco_os_file_info *info)
{
    return myco__os_handle_info(myco__os_handle(fd), info);
}

int myco__os_path_info(const wchar_t *path, struct myco_os_file_info *info)
{
    HANDLE handle;
    int result = myco__os_open_existing(path, FILE_READ_ATTRIBUTES, 0, &handle);
    if (result < 0) return result;
    result = myco__os_handle_info(handle, info);
    CloseHandle(handle);
    return result;
}

int myco_os_path_info(const char *path, struct myco_os_file_info *info)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = myco__os_wide_path(path, wide);
    return result < 0 ? result : myco__os_path_info(wide, info);
}

/* Opens the file, because _waccess() ignores ACLs. */
int myco_os_check_access(const char *path, int flags)
{
    HANDLE handle;
    int result = myco__os_open_existing_utf8(path, access_rights(flags), &handle);
    if (result == 0) CloseHandle(handle);
    return result;
}

bool myco_os_is_mount(const char *path)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    if (myco__os_wide_path(path, wide) < 0) return false;
    DWORD attributes = GetFileAttributesW(wide);
    return attributes != INVALID_FILE_ATTRIBUTES &&
           ((attributes & FILE_ATTRIBUTE_REPARSE_POINT) || !path[myco_os_path_root_size(path)]);
}
