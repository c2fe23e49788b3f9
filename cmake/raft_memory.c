/* Detects whether libraft takes ownership of the configuration that RAFT_START passes to it, as
 * release 0.22.1 does. Later sources report the same version, but copy the configuration and expect
 * the caller to free it. With those, Mycorrizal would leak some memory and free some twice.
 * Exit status: 0 if libraft takes ownership, 1 if it copies, and 2 if the probe fails. */
#include <raft.h>
#include <stddef.h>

const char *myco__raft_progname = ""; /* See dependencies/raft.cmake. */

int main(void)
{
    static struct raft raft;
    static struct raft_update update;
    struct raft_snapshot_metadata metadata = {.index = 1, .term = 1, .configuration_index = 1};
    struct raft_event event = {
        .type = RAFT_START, .start = {.term = 1, .metadata = &metadata, .start_index = 2}};
    raft_configuration_init(&metadata.configuration);
    if (raft_configuration_add(&metadata.configuration, 1, "1", RAFT_VOTER)) return 2;
    if (raft_init(&raft, NULL, NULL, 1, "1")) return 2;
    raft.tracer = NULL;
    if (raft_step(&raft, &event, &update)) return 2;
    return raft.configuration.servers != metadata.configuration.servers;
}
