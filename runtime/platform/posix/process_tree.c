/* See platform/process_tree.h. A tree is the ID of a process group. */
#include "platform/process_tree.h"

#include <signal.h>

int myco_os_process_tree_open(int pid, uint64_t memory_max, myco_os_process_tree *tree)
{
    (void)memory_max;
    *tree = pid;
    return 0;
}

void myco_os_process_tree_stop(myco_os_process_tree tree, bool is_forced)
{
    kill(-(pid_t)tree, is_forced ? SIGKILL : SIGTERM);
}

void myco_os_process_tree_close(myco_os_process_tree tree)
{
    (void)tree;
}
