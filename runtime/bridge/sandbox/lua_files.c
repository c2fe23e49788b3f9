/* Reads the Lua files that are compiled into the library. See lua_files.h. */
#include "sandbox/lua_files.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#define ZLIB_CONST
#include <zlib.h>

#include "base/parse_units.h"
#include "platform/file.h"
#include "platform/memory.h"

#define GZIP_WINDOW_BITS (16 + MAX_WBITS)

extern const struct myco_lua_archive myco__lua_core;
extern const struct myco_lua_archive myco__lua_modules; /* Empty in the shared library. */

const struct myco_lua_archive *const myco__lua_archives[] = {
    &myco__lua_core, &myco__lua_modules, NULL};

static int read_to_eof(FILE *file, const char *path, struct myco_buf *source, struct myco_err *err)
{
    char chunk[4096];
    for (size_t size; !source->failed && (size = fread(chunk, 1, sizeof chunk, file)) > 0;)
        myco_buf_bytes(source, chunk, size);
    if (ferror(file)) return myco_err_sys(err, errno, "cannot read %s", path);
    return source->failed ? myco_err(err, MYCO_ENOMEM, "out of memory while reading %s", path) : 0;
}

static bool decompress_file(
    const struct myco_lua_archive *archive, const struct myco_lua_file *file, uint8_t *out)
{
    z_stream stream = {.next_in = archive->compressed_frames + file->frame_offset,
        .avail_in = file->frame_size,
        .next_out = out,
        .avail_out = file->size};
    if (inflateInit2(&stream, GZIP_WINDOW_BITS) != Z_OK) return false;
    int rc = inflate(&stream, Z_FINISH);
    inflateEnd(&stream);
    /* Release the whole archive, as the kernel also mapped pages near those that were read. */
    myco_os_release_file_pages(archive->compressed_frames, archive->frames_size);
    return rc == Z_STREAM_END;
}

static const struct myco_lua_file *find_embedded_file(
    const char *name, const struct myco_lua_archive **archive)
{
    for (size_t i = 0; (*archive = myco__lua_archives[i]) != NULL; i++) {
        for (const struct myco_lua_file *file = (*archive)->files; file->name; file++)
            if (strcmp(file->name, name) == 0) return file;
    }
    return NULL;
}

static int read_embedded(const char *name, struct myco_buf *source, struct myco_err *err)
{
    const struct myco_lua_archive *archive;
    const struct myco_lua_file *file = find_embedded_file(name, &archive);
    if (!file) return myco_err(err, MYCO_ENOTFOUND, "the library has no file %s", name);
    if (!myco_buf_reserve(source, file->size + 1) ||
        !decompress_file(archive, file, source->data + source->size))
        return myco_err(err, MYCO_ENOMEM, "out of memory while decompressing %s", name);
    source->size += file->size;
    return 0;
}

int myco_lua_file_read(const char *override, const char *name, struct myco_buf *source,
    char path[MYCO_LUA_PATH_MAX], struct myco_err *err)
{
    if (*override && snprintf(path, MYCO_LUA_PATH_MAX, "%s/%s", override, name) > 0) {
        FILE *file = myco_os_fopen(path, "r");
        if (file) {
            int rc = read_to_eof(file, path, source, err);
            fclose(file);
            return rc;
        }
        if (errno != ENOENT) return myco_err_sys(err, errno, "cannot open %s", path);
    }
    myco_text_copy(path, MYCO_LUA_PATH_MAX, name);
    return read_embedded(name, source, err);
}

int myco_lua_policy_read(const char *override, const char *kind, const char *name,
    struct myco_buf *source, struct myco_err *err)
{
    char file[256], path[MYCO_LUA_PATH_MAX];
    snprintf(file, sizeof file, "mycorrizal/policy/%.100s/%.100s.lua", kind, name);
    return myco_lua_file_read(override, file, source, path, err);
}
