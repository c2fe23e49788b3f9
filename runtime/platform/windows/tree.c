/* A tree is accessed through the absolute path of its root. The path stays valid, because the root
 * is held open without permission for others to rename or delete it. */
#include "platform/tree.h"

#include <errno.h>
#include <stdlib.h>
#include <wchar.h>

#include "platform/windows/file_internal.h"

/* The lock file starts with the holder's process ID. Locked bytes cannot be read, so the lock is on
 * a byte past the end. */
#define LOCK_OFFSET 4096
/* Added to a character that Windows forbids. The result is in Unicode's private use area, where WSL
 * and Cygwin put such characters too. */
#define ESCAPE 0xF000

struct myco_os_tree {
    HANDLE root, lock;                 /* `lock` is NULL unless the tree is locked. */
    wchar_t path[MYCO__WIDE_PATH_MAX]; /* ends with a separator */
};

int myco_os_tree_open(const char *root, struct myco_os_tree **opened)
{
    struct myco_os_file_info info;
    struct myco_os_tree *tree = calloc(1, sizeof *tree);
    int result = tree ? myco__os_wide_path(root, tree->path) : -ENOMEM;
    if (result == 0) result = myco__os_path_info(tree->path, &info);
    if (result == 0 && info.type != MYCO_OS_DIRECTORY) result = -ENOTDIR;
    if (result == 0) {
        tree->root = CreateFileW(tree->path, FILE_LIST_DIRECTORY | FILE_READ_ATTRIBUTES,
            FILE_SHARE_READ | FILE_SHARE_WRITE, NULL, OPEN_EXISTING, FILE_FLAG_BACKUP_SEMANTICS,
            NULL);
        result = myco__os_result(tree->root != INVALID_HANDLE_VALUE);
    }
    if (result < 0) {
        free(tree);
        return result;
    }
    if (tree->path[wcslen(tree->path) - 1] != L'\\') wcscat(tree->path, L"\\");
    *opened = tree;
    return 0;
}

void myco_os_tree_close(struct myco_os_tree *tree)
{
    if (tree->lock) {
        /* Closing the handle releases the lock too, but not necessarily at once. */
        UnlockFile(tree->lock, LOCK_OFFSET, 0, 1, 0);
        CloseHandle(tree->lock);
    }
    CloseHandle(tree->root);
    free(tree);
}

/* Returns whether a name is that of a device, such as "nul" or "COM1.txt". */
static bool is_device_name(const wchar_t *name)
{
    static const wchar_t *const devices[] = {L"con", L"prn", L"aux", L"nul", L"com", L"lpt"};
    for (size_t i = 0; i < sizeof devices / sizeof *devices; i++) {
        if (_wcsnicmp(name, devices[i], 3) != 0) continue;
        size_t size = wcscspn(name, L"./");
        return i < 4 ? size == 3 : size == 4 && name[3] >= L'1' && name[3] <= L'9';
    }
    return false;
}

/* Windows rejects some names, and gives others a second meaning: "a:b" is a stream of the file "a",
 * and most programs take "a." for "a". */
static bool needs_escape(const wchar_t *at)
{
    bool is_first = at[-1] == L'\\', is_last = at[1] == L'\0' || at[1] == L'/';
    return *at < L' ' || wcschr(L"<>:\"\\|?*", *at) || (is_first && is_device_name(at)) ||
           (is_last && (*at == L'.' || *at == L' '));
}

static int resolve(
    const struct myco_os_tree *tree, const char *path, wchar_t wide[MYCO__WIDE_PATH_MAX])
{
    size_t root_size = wcslen(tree->path);
    wchar_t *at = wcscpy(wide, tree->path) + root_size;
    int result = myco__os_to_wide(path, at, MYCO__WIDE_PATH_MAX - root_size);
    for (; result == 0 && *at; at++)
        *at = *at == L'/' ? L'\\' : needs_escape(at) ? ESCAPE + *at : *at;
    return result;
}

static int unescape(const wchar_t *stored, char *name, size_t size)
{
    wchar_t wide[MAX_PATH];
    for (wchar_t *at = wcscpy(wide, stored); *at; at++)
        if (*at > ESCAPE && *at < ESCAPE + 0x80 && *at != ESCAPE + L'/') *at -= ESCAPE;
    return myco__os_from_wide(wide, name, size);
}

/* NTFS logs changes in order, so the directories are durable once something in them is. */
static int make_parents(const struct myco_os_tree *tree, wchar_t *path)
{
    int result = 0;
    for (wchar_t *end = path + wcslen(tree->path); result == 0 && (end = wcschr(end, L'\\'));) {
        *end = L'\0';
        if (!CreateDirectoryW(path, NULL) && GetLastError() != ERROR_ALREADY_EXISTS)
            result = myco__os_last_error();
        *end++ = L'\\';
    }
    return result;
}

static int read_holder_pid(HANDLE lock_file)
{
    DWORD pid = 0, size;
    return ReadFile(lock_file, &pid, sizeof pid, &size, NULL) && size == sizeof pid ? (int)pid : 0;
}

int myco_os_tree_lock(struct myco_os_tree *tree, const char *lock_path, int *holder_pid)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    if (tree->lock) return 0;
    int result = resolve(tree, lock_path, wide);
    if (result == 0) result = make_parents(tree, wide);
    if (result < 0) return result;
    HANDLE file = CreateFileW(wide, GENERIC_READ | GENERIC_WRITE,
        FILE_SHARE_READ | FILE_SHARE_WRITE, NULL, OPEN_ALWAYS, 0, NULL);
    if (file == INVALID_HANDLE_VALUE) return myco__os_last_error();
    result = myco__os_result(LockFile(file, LOCK_OFFSET, 0, 1, 0));
    if (result < 0) {
        *holder_pid = read_holder_pid(file);
        CloseHandle(file);
        return result;
    }
    DWORD pid = GetCurrentProcessId(), size;
    WriteFile(file, &pid, sizeof pid, &size, NULL); /* Only for messages: the disk may be full. */
    tree->lock = file;
    return 0;
}

uint64_t myco_os_tree_free_space(const struct myco_os_tree *tree)
{
    ULARGE_INTEGER available;
    return GetDiskFreeSpaceExW(tree->path, &available, NULL, NULL) ? available.QuadPart
                                                                   : UINT64_MAX;
}

/* Flushing a file also flushes the metadata of its name. */
static int create_durably(const wchar_t *path, int flags)
{
    int fd = myco__os_open(path, flags, 0);
    int result = fd < 0 || (flags & MYCO_OS_TEMPORARY) ? 0 : myco_os_file_sync(fd);
    if (result == 0) return fd;
    myco_os_file_close(fd);
    return result;
}

int myco_os_tree_open_file(const struct myco_os_tree *tree, const char *path, int flags)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = resolve(tree, path, wide);
    if (result < 0) return result;
    int fd = flags & MYCO_OS_EXCLUSIVE ? -ENOENT : myco__os_open(wide, flags & ~MYCO_OS_CREATE, 0);
    if (fd != -ENOENT || !(flags & MYCO_OS_CREATE)) return fd;
    result = make_parents(tree, wide);
    return result < 0 ? result : create_durably(wide, flags);
}

/* Overwrites `path`. */
static int sync_parent(wchar_t *path)
{
    wcsrchr(path, L'\\')[1] = L'\0';
    return myco__os_sync_names(path);
}

int myco_os_tree_rename(
    const struct myco_os_tree *tree, const char *from, const char *to, int flags)
{
    wchar_t wide_from[MYCO__WIDE_PATH_MAX], wide_to[MYCO__WIDE_PATH_MAX];
    int result = resolve(tree, from, wide_from);
    if (result == 0) result = resolve(tree, to, wide_to);
    if (result == 0 && (flags & MYCO_OS_CREATE)) result = make_parents(tree, wide_to);
    if (result < 0) return result;
    result = myco__os_rename(wide_from, wide_to, flags);
    /* Windows denies access to a target that another program holds open, as a virus scanner does. */
    DWORD attributes = result == -EACCES ? GetFileAttributesW(wide_to) : INVALID_FILE_ATTRIBUTES;
    if (!(attributes & (FILE_ATTRIBUTE_DIRECTORY | FILE_ATTRIBUTE_READONLY))) return -EBUSY;
    return result < 0 || (flags & MYCO_OS_TEMPORARY) ? result : sync_parent(wide_to);
}

int myco_os_tree_remove(const struct myco_os_tree *tree, const char *path, int flags)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    int result = resolve(tree, path, wide);
    if (result == 0) result = myco__os_remove(wide);
    return result < 0 || (flags & MYCO_OS_TEMPORARY) ? result : sync_parent(wide);
}

int myco_os_tree_info(
    const struct myco_os_tree *tree, const char *path, struct myco_os_file_info *info)
{
    wchar_t wide[MYCO__WIDE_PATH_MAX];
    if (!*path) return myco__os_handle_info(tree->root, info);
    int result = resolve(tree, path, wide);
    return result < 0 ? result : myco__os_path_info(wide, info);
}

struct listing {
    wchar_t path[MYCO__WIDE_PATH_MAX];
    myco_os_tree_visit visit;
    void *data;
};

static void describe_entry(const WIN32_FIND_DATAW *entry, struct myco_os_file_info *info)
{
    bool is_directory = entry->dwFileAttributes & FILE_ATTRIBUTE_DIRECTORY;
    info->type = is_directory ? MYCO_OS_DIRECTORY : MYCO_OS_REGULAR_FILE;
    info->size = (uint64_t)entry->nFileSizeHigh << 32 | entry->nFileSizeLow;
    info->modified_ns = myco__os_unix_ns(entry->ftLastWriteTime);
}

/* Opens each file, because the size in a directory entry can lag behind that of the file. */
static int visit_entry(const WIN32_FIND_DATAW *entry, void *data)
{
    const struct listing *listing = data;
    struct myco_os_file_info info = {.type = MYCO_OS_SPECIAL_FILE};
    bool is_link = (entry->dwFileAttributes & FILE_ATTRIBUTE_REPARSE_POINT) &&
                   IsReparseTagNameSurrogate(entry->dwReserved0);
    int result = is_link ? 0 : myco__os_path_info(listing->path, &info);
    if (result == -ENOENT) return 0;
    /* An entry that cannot be opened, such as another system's socket, fails only when used. */
    if (result < 0) describe_entry(entry, &info);
    char name[MYCO__NAME_SIZE];
    result = unescape(entry->cFileName, name, sizeof name);
    return result < 0 ? result : listing->visit(name, &info, listing->data);
}

int myco_os_tree_list(
    const struct myco_os_tree *tree, const char *path, myco_os_tree_visit visit, void *data)
{
    struct listing *listing = malloc(sizeof *listing); /* Listings nest, so spare the stack. */
    if (!listing) return -ENOMEM;
    listing->visit = visit;
    listing->data = data;
    int result = resolve(tree, path, listing->path);
    if (result == 0) result = myco__os_list(listing->path, visit_entry, listing);
    free(listing);
    return result;
}

/* NTFS logs changes in order, so one sync covers all directories. */
int myco_os_tree_sync_names(const struct myco_os_tree *tree)
{
    return myco__os_sync_names(tree->path);
}
