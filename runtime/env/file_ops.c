/* A file is replaced by writing and syncing .tmp/N, and then renaming that to its path. Readers see
 * the old file or the new one, even after a crash. platform/tree.h makes the names durable. */
#include "env/file_ops.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/fault_injection.h"
#include "base/mem.h"
#include "platform/clock.h"
#include "platform/path.h"

#define TEMP_DIR        ".tmp"
#define TEMP_AGE_MAX_NS INT64_C(3600000000000) /* The writer of an older file has exited. */
/* In a directory of its own, so that it is never taken for an old temporary file. */
#define LOCK_PATH TEMP_DIR "/lock/pid"

static int error_code(int64_t result)
{
    if (result == -EMFILE || result == -ENFILE) return MYCO_EMFILE;
    return result < 0 ? myco_err_from_errno((int)-result) : 0;
}

bool myco__dir_is_valid_path(const char *path)
{
    size_t size = strlen(path);
    if (size == 0 || size > MYCO_DIR_PATH_MAX) return false;
    size_t first_size = strcspn(path, "/");
    if (first_size == sizeof TEMP_DIR - 1 && memcmp(path, TEMP_DIR, first_size) == 0) return false;
    for (;;) {
        size_t name_size = strcspn(path, "/");
        if (name_size == 0 || name_size > MYCO_OS_NAME_MAX) return false;
        if (path[0] == '.' && (name_size == 1 || (name_size == 2 && path[1] == '.'))) return false;
        if (path[name_size] == '\0') return true;
        path += name_size + 1;
    }
}

int myco__file_read(int fd, uint64_t offset, void *bytes, size_t size, size_t *bytes_read)
{
    *bytes_read = 0;
    if (MYCO_FAULT("disk.read")) return MYCO_EIO;
    int64_t result = myco_os_file_read_at(fd, bytes, size, offset);
    if (result > 0) *bytes_read = (size_t)result;
    return error_code(result);
}

int myco__file_write(int fd, uint64_t offset, struct myco_slice bytes)
{
    if (MYCO_FAULT("disk.write")) return MYCO_ENOSPC;
    return error_code(myco_os_file_write_at(fd, bytes.data, bytes.size, offset));
}

int myco__file_sync(int fd)
{
    if (MYCO_FAULT("disk.sync")) return MYCO_EIO;
    return error_code(myco_os_file_sync(fd));
}

int myco__file_size(int fd, uint64_t *size)
{
    struct myco_os_file_info info;
    int result = myco_os_file_info(fd, &info);
    if (result == 0) *size = info.size;
    return error_code(result);
}

int myco__dir_open_file(struct myco_dir *dir, const char *path, int flags, int *fd)
{
    if (!myco__dir_is_valid_path(path)) return MYCO_EINVAL;
    int create = flags & MYCO_DISK_CREATE ? MYCO_OS_CREATE | dir->change_flags : 0;
    *fd = myco_os_tree_open_file(dir->tree, path, MYCO_OS_READ | MYCO_OS_WRITE | create);
    return error_code(*fd);
}

static int write_durably(int fd, struct myco_slice bytes)
{
    int result = myco__file_write(fd, 0, bytes);
    if (result == 0) result = myco__file_sync(fd);
    return result;
}

int myco__dir_put_file(struct myco_dir *dir, const char *path, struct myco_slice bytes, int flags)
{
    char temp_path[48];
    if (!myco__dir_is_valid_path(path)) return MYCO_EINVAL;
    uint64_t sequence = __atomic_fetch_add(&dir->temp_sequence, 1, __ATOMIC_RELAXED);
    snprintf(temp_path, sizeof temp_path, TEMP_DIR "/%016" PRIx64 "-%" PRIu64, dir->temp_prefix,
        sequence);
    int private = flags & MYCO_DISK_PRIVATE ? MYCO_OS_PRIVATE : 0;
    int exclusive = flags & MYCO_DISK_EXCLUSIVE ? MYCO_OS_EXCLUSIVE : 0;

    int fd = myco_os_tree_open_file(dir->tree, temp_path,
        MYCO_OS_WRITE | MYCO_OS_CREATE | MYCO_OS_EXCLUSIVE | MYCO_OS_TEMPORARY | private);
    if (fd < 0) return error_code(fd);
    int result = dir->change_flags ? myco__file_write(fd, 0, bytes) : write_durably(fd, bytes);
    myco_os_file_close(fd);
    if (result == 0)
        result = error_code(myco_os_tree_rename(
            dir->tree, temp_path, path, MYCO_OS_CREATE | exclusive | dir->change_flags));
    /* If the removal fails too, remove_if_old() deletes the file at a later start. */
    if (result < 0) (void)myco_os_tree_remove(dir->tree, temp_path, MYCO_OS_TEMPORARY);
    return result;
}

int myco__dir_rename(struct myco_dir *dir, const char *from, const char *to)
{
    if (!myco__dir_is_valid_path(from) || !myco__dir_is_valid_path(to)) return MYCO_EINVAL;
    return error_code(myco_os_tree_rename(dir->tree, from, to, dir->change_flags));
}

static int read_range(int fd, uint64_t offset, uint64_t size_max, struct myco_buf *bytes)
{
    uint64_t size = 0;
    int result = myco__file_size(fd, &size);
    if (result < 0) return result;
    size = size > offset ? size - offset : 0;
    if (size > size_max) size = size_max;
    if (size != (size_t)size || !myco_buf_reserve(bytes, (size_t)size)) return MYCO_ENOMEM;
    return myco__file_read(fd, offset, bytes->data, (size_t)size, &bytes->size);
}

int myco__dir_read_file(struct myco_dir *dir, const char *path, uint64_t offset, uint64_t size_max,
    struct myco_buf *bytes)
{
    if (!myco__dir_is_valid_path(path)) return MYCO_EINVAL;
    int fd = myco_os_tree_open_file(dir->tree, path, MYCO_OS_READ);
    if (fd < 0) return error_code(fd);
    int result = read_range(fd, offset, size_max, bytes);
    myco_os_file_close(fd);
    return result;
}

int myco__dir_remove(struct myco_dir *dir, const char *path)
{
    if (!myco__dir_is_valid_path(path)) return MYCO_EINVAL;
    int result = error_code(myco_os_tree_remove(dir->tree, path, dir->change_flags));
    return result == MYCO_ENOTFOUND ? 0 : result;
}

int myco__dir_sync_names(struct myco_dir *dir)
{
    return dir->change_flags ? 0 : error_code(myco_os_tree_sync_names(dir->tree));
}

/* Listings */

void myco__dir_list_free(struct myco_dir_listing *list)
{
    for (size_t i = 0; i < list->count; i++) myco_free((char *)(uintptr_t)list->entries[i].path);
    myco_free(list->entries);
    *list = (struct myco_dir_listing){0};
}

static int add_entry(
    struct myco_dir_listing *list, const char *path, const struct myco_os_file_info *info)
{
    if (list->count == MYCO_DIR_ENTRIES_MAX) return -EFBIG;
    if (list->count == list->capacity) {
        size_t capacity = list->capacity == 0 ? 64 : list->capacity * 2;
        void *entries = myco_try_realloc(list->entries, capacity * sizeof *list->entries);
        if (entries == NULL) return -ENOMEM;
        list->entries = entries;
        list->capacity = capacity;
    }
    size_t path_size = strlen(path) + 1;
    char *path_copy = myco_try_alloc(path_size);
    if (path_copy == NULL) return -ENOMEM;
    memcpy(path_copy, path, path_size);
    list->entries[list->count++] = (struct myco_disk_entry){.path = path_copy,
        .size = info->size,
        .modified_ms = (uint64_t)(info->modified_ns / 1000000)};
    return 0;
}

struct dir_walk {
    const struct myco_os_tree *tree;
    const char *prefix;
    struct myco_dir_listing *list;
    /* The directory that is being read, with a trailing '/', or "" for the root. */
    char path[MYCO_DIR_PATH_MAX + 2];
};

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

static int visit_entry(const char *name, const struct myco_os_file_info *info, void *data);

/* Visits the subdirectory whose path is in walk->path, unless it has vanished or cannot match. */
static int walk_subdirectory(struct dir_walk *walk)
{
    char *path = myco_strdup(walk->path);
    strcat(walk->path, "/");
    bool may_match = starts_with(walk->path, walk->prefix) || starts_with(walk->prefix, walk->path);
    int result = may_match ? myco_os_tree_list(walk->tree, path, visit_entry, walk) : 0;
    myco_free(path);
    return result == -ENOENT ? 0 : result;
}

/* Skips invalid paths (too long or temporary). Like add_entry(), returns a negated errno value. */
static int visit_entry(const char *name, const struct myco_os_file_info *info, void *data)
{
    struct dir_walk *walk = data;
    size_t directory_size = strlen(walk->path);
    int result = 0;
    if (directory_size + strlen(name) > MYCO_DIR_PATH_MAX) return 0;
    strcpy(walk->path + directory_size, name);
    if (myco__dir_is_valid_path(walk->path)) {
        if (info->type == MYCO_OS_DIRECTORY)
            result = walk_subdirectory(walk);
        else if (info->type == MYCO_OS_REGULAR_FILE && starts_with(walk->path, walk->prefix))
            result = add_entry(walk->list, walk->path, info);
    }
    walk->path[directory_size] = '\0';
    return result;
}

static int compare_entries(const void *a, const void *b)
{
    const struct myco_disk_entry *left = a, *right = b;
    return strcmp(left->path, right->path);
}

int myco__dir_list(struct myco_dir *dir, const char *prefix, struct myco_dir_listing *list)
{
    struct dir_walk *walk = myco_alloc(sizeof *walk);
    walk->prefix = prefix;
    walk->list = list;
    walk->tree = dir->tree;
    int result = error_code(myco_os_tree_list(dir->tree, "", visit_entry, walk));
    if (list->count > 0) qsort(list->entries, list->count, sizeof *list->entries, compare_entries);
    myco_free(walk);
    return result;
}

static int remove_if_old(const char *name, const struct myco_os_file_info *info, void *tree)
{
    char path[sizeof TEMP_DIR + MYCO_OS_NAME_MAX + 1];
    if (info->type == MYCO_OS_REGULAR_FILE &&
        info->modified_ns < (int64_t)myco_os_wall_ns() - TEMP_AGE_MAX_NS &&
        (size_t)snprintf(path, sizeof path, TEMP_DIR "/%s", name) < sizeof path)
        (void)myco_os_tree_remove(tree, path, MYCO_OS_TEMPORARY); /* The next start retries. */
    return 0;
}

static int make_directories(const char *root)
{
    char *path = myco_strdup(root);
    size_t size = strlen(root);
    int result = 0;
    for (size_t end = myco_os_path_root_size(root) + 1; result == 0 && end <= size; end++) {
        if (end < size && !myco_os_is_separator(root[end])) continue;
        path[end] = '\0';
        result = myco_os_make_directory(path, 0);
        if (result == -EEXIST) result = 0;
        path[end] = root[end];
    }
    myco_free(path);
    return result;
}

int myco__dir_open(struct myco_dir *dir, const char *root, struct myco_err *err)
{
    *dir = (struct myco_dir){0};
    if (root[0] == '\0')
        return myco_err(err, MYCO_EINVAL, "cannot open a directory: the path is empty");
    myco_os_random(&dir->temp_prefix, sizeof dir->temp_prefix);
    int result = make_directories(root);
    if (result < 0) return myco_err_sys(err, -result, "cannot create directory %s", root);
    result = myco_os_tree_open(root, &dir->tree);
    if (result < 0) return myco_err_sys(err, -result, "cannot open directory %s", root);
    /* The directory may not exist, and old temporary files only take space. */
    (void)myco_os_tree_list(dir->tree, TEMP_DIR, remove_if_old, dir->tree);
    return 0;
}

void myco__dir_close(struct myco_dir *dir)
{
    if (dir->tree) myco_os_tree_close(dir->tree);
    dir->tree = NULL;
}

int myco__dir_lock(struct myco_dir *dir, int *holder_pid)
{
    return error_code(myco_os_tree_lock(dir->tree, LOCK_PATH, holder_pid));
}
