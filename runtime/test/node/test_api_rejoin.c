/* A node rejoins after its data was corrupted, but cannot rename the old directory. It must serve
 * from the new directory, and finish the swap at its next start without changing its identity. */
#include <errno.h>

#include "api_kit.h"

#define VICTIM 2

static bool rename_fails; /* Changed only while the victim is closed. */

int __real_myco_os_rename(const char *from, const char *to, int flags);
int __wrap_myco_os_rename(const char *from, const char *to, int flags);
int __wrap_myco_os_rename(const char *from, const char *to, int flags)
{
    if (strstr(to, ".damaged-") && rename_fails) return -EACCES;
    return __real_myco_os_rename(from, to, flags);
}

static bool reads_key(struct myco *node)
{
    struct myco_err err = {0};
    struct myco_value value = {0};
    int rc = myco_get(kit_septum(node, "rows", NULL), myco_str("k"), &value, &err);
    if (rc == 0) myco_value_release(&value);
    return rc == 0;
}

int main(void)
{
    struct myco *nodes[KIT_NODES];
    struct myco_err err = {0};
    char path[160];
    kit_cluster(nodes);
    struct myco_septum *rows = kit_septum(nodes[0], "rows", "kind=durable hyphae=1");
    if (myco_put(rows, myco_str("k"), myco_str("v"), NULL, NULL, &err)) bail_out("%s", err.message);
    uint64_t old_id = myco_id(nodes[VICTIM]);
    myco_close(nodes[VICTIM]);
    kit_write_file(kit_path("carl/node", path), "not an identity");
    kit_write_file(kit_path("carl/notes", path), "a file of the operator");

    rename_fails = true;
    kit_ready(kit_member(nodes, VICTIM));
    uint64_t new_id = myco_id(nodes[VICTIM]);
    ok(new_id != old_id && reads_key(nodes[VICTIM]),
        "the node rejoins as a new member, and serves");
    ok(kit_exists(kit_path("carl.anew/node", path)), "it runs in the new directory");
    ok(kit_exists(kit_path("carl/notes", path)), "an unrelated file keeps its path");
    myco_close(nodes[VICTIM]);
    ok(kit_exists(kit_path("carl.anew/admitted", path)), "it records that the swap is pending");

    rename_fails = false;
    kit_ready(kit_member(nodes, VICTIM));
    ok(myco_id(nodes[VICTIM]) == new_id, "the next start keeps the new identity");
    ok(!kit_exists(kit_path("carl.anew", path)), "the new directory has replaced the old one");
    ok(kit_exists(kit_path("carl/notes", path)), "the unrelated file has moved with it");
    for (unsigned i = 0; i < KIT_NODES; i++) myco_close(nodes[i]);
    return plan_done();
}
