/* A child process together with the processes that it starts: a process group, or on Windows a job
 * object. Errors are libuv's negative codes. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

typedef intptr_t myco_os_process_tree;

/* Takes control of a child that has just been started. On POSIX systems, the child must lead a
 * process group, and sets its own memory limit. On Windows, this limits each process of the tree to
 * `memory_max` bytes, unless that is 0. */
int myco_os_process_tree_open(int pid, uint64_t memory_max, myco_os_process_tree *tree);

/* Sends SIGKILL or SIGTERM to all processes of the tree. Windows terminates them in both cases. */
void myco_os_process_tree_stop(myco_os_process_tree tree, bool is_forced);

/* Leaves the processes running. */
void myco_os_process_tree_close(myco_os_process_tree tree);
