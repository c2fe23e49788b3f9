/* The state and functions that the commands `backup list`, `backup verify` and `restore` share. They use
 * a store without a cluster. */
#pragma once

#include "cli/blocking_store_client.h"
#include "cli/command.h"

struct backup_command {
    char *url, *key, *to_url, *to_key_file, *at_time, *septum;
    bool json, force, list_all, to_plain, skip_missing;
    struct backup_store store;
    struct backup_manifest_entry *manifests;
    size_t manifest_count;
    /* How many objects, bytes, sections and segments were verified, and how many were corrupt. */
    uint64_t objects, bytes, sections, segments, corrupt_count;
};

#define BACKUP_FIELD(name) MYCO_OPTION_AT(struct backup_command, name)
#define STORE_OPTIONS                                                                              \
    {"store", MYCO_OPTION_TEXT, BACKUP_FIELD(url), .value_hint = "URL",                            \
        .doc = "object store that holds the backup: file:DIR or s3://…", .is_required = true},     \
    {                                                                                              \
        "store_key", MYCO_OPTION_TEXT, BACKUP_FIELD(key),                                          \
            .value_hint = "FILE",                                                                  \
            .doc = "encryption keys of the store, as a file or env:NAME; required if the store "   \
                   "is encrypted"                                                                  \
    }

/* Parses the arguments, runs `action` and closes the store. Returns the exit status. */
int backup_command_run(const struct myco_command *command,
    int (*action)(struct backup_command *, struct myco_err *), int argc, char **argv,
    struct myco_err *err);
int backup_open_and_list_manifests(struct backup_command *backup, struct myco_err *err);
/* Reads the newest manifest written at or before --at. Assumes that manifests are in time order. */
int backup_choose_manifest(
    struct backup_command *backup, struct myco_manifest *manifest, struct myco_err *err);
/* Reads an object in pieces and reports its corrupt sections. Appends it to `contents`, if set. */
int backup_read_object(struct backup_command *backup, const struct myco_manifest *manifest,
    uint32_t index, struct myco_buf *contents, struct myco_err *err);
uint64_t backup_manifest_data_bytes(const struct myco_manifest *manifest);
uint64_t backup_wall_ms(struct backup_command *backup);
void backup_format_time(uint64_t ms, char text[32]);

/* Receives a segment. If `status` is 0, `key` and `bytes` are valid during the call. Otherwise
 * `message` names the corrupt or missing (ENOTFOUND) object. Return nonzero to stop iterating. */
typedef int (*backup_segment_cb)(
    int status, const char *message, const char *key, struct myco_slice bytes, void *data);

/* Reads every segment of the manifest's streams. Returns the callback's last result. */
int backup_read_segments(struct backup_store *store, const struct myco_manifest *manifest,
    backup_segment_cb cb, void *data);
