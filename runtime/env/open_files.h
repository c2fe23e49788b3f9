/* The open files of a disk, and a check that each of them still exists under its name. */
#pragma once

#include "base/list.h"
#include "env/disk.h"
#include "platform/tree.h"

struct myco_open_files {
    struct myco_list list;
    uint64_t last_id;
};

/* A copy of the list of open files, which another thread can check while files are closed. */
struct myco_lost_files_check;

void myco_open_files_add(struct myco_open_files *files, int fd, const char *path);
void myco_open_files_remove(struct myco_open_files *files, int fd);
/* Call this before this process deletes or replaces `path`, so that it is not reported as lost. */
void myco_open_files_expect_removal(struct myco_open_files *files, const char *path);

struct myco_lost_files_check *myco_lost_files_check_begin(struct myco_open_files *files);
/* Checks that each path still refers to its open file. Blocks, and may run on any thread. */
void myco_files_check_for_lost(
    struct myco_lost_files_check *check, const struct myco_os_tree *tree);
/* Calls `cb` with the open files whose path was deleted or replaced. Frees `check`. */
void myco_lost_files_check_end(
    struct myco_lost_files_check *check, int status, myco_disk_list_cb cb, void *data);
