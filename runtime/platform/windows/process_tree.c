/* See platform/process_tree.h. A tree is the handle of a job object. */
#include "platform/process_tree.h"

#include <uv.h>

static bool has_exited(HANDLE process)
{
    return WaitForSingleObject(process, 0) == WAIT_OBJECT_0;
}

int myco_os_process_tree_open(int pid, uint64_t memory_max, myco_os_process_tree *tree)
{
    JOBOBJECT_EXTENDED_LIMIT_INFORMATION limits = {
        .BasicLimitInformation.LimitFlags = memory_max ? JOB_OBJECT_LIMIT_PROCESS_MEMORY : 0,
        .ProcessMemoryLimit = (SIZE_T)memory_max};
    HANDLE process =
        OpenProcess(PROCESS_SET_QUOTA | PROCESS_TERMINATE | SYNCHRONIZE, FALSE, (DWORD)pid);
    HANDLE job = process ? CreateJobObjectW(NULL, NULL) : NULL;
    bool ok =
        job &&
        SetInformationJobObject(job, JobObjectExtendedLimitInformation, &limits, sizeof limits) &&
        AssignProcessToJobObject(job, process);
    int error = ok ? 0 : uv_translate_sys_error((int)GetLastError());
    if (error && job && has_exited(process)) error = 0; /* The program was simply quick. */
    if (process) CloseHandle(process);
    if (error && job) CloseHandle(job);
    if (!error) *tree = (myco_os_process_tree)job;
    return error;
}

void myco_os_process_tree_stop(myco_os_process_tree tree, bool is_forced)
{
    (void)is_forced;
    TerminateJobObject((HANDLE)tree, 1);
}

void myco_os_process_tree_close(myco_os_process_tree tree)
{
    CloseHandle((HANDLE)tree);
}
