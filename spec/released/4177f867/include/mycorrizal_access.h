/* Users and roles (RBAC) for clients such as pulse. Users and roles are replicated through Raft.
 * The program that embeds the node has all permissions. This header is included by mycorrizal.h.
 * The rules in mycorrizal.h for threads, errors and ownership also apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_ACCESS_H
#define MYCORRIZAL_ACCESS_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Users and roles ─────────────────────────────────────────────────────────────────────────── */

/* A change to one user or role. */
struct myco_access_change {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Name of the user or role, such as "user/alice" or "role/reader". At most 95 bytes. */
    const char *name;
    /* The new definition of the user or role, as a MessagePack document of at most 4,000 bytes. An
     * empty document deletes the user or role. */
    struct myco_slice document;
    /* The user's secret. The cluster stores only its scrypt hash. An empty slice leaves the secret
     * unchanged. */
    struct myco_slice secret;
    /* The version that you expect the user or role to have now, or 0 if it does not exist yet. */
    uint64_t version;
};

/* Initialiser for `struct myco_access_change`. It sets the `size` field, and gives every option its
 * default. */
#define MYCO_ACCESS_CHANGE_INIT MYCO_SIZED(struct myco_access_change)

/* Creates, replaces or deletes a user or role. `change` is copied. `result->version` is the new
 * version. Fails with MYCO_ECONFLICT if `change->version` is not the current version. May be called
 * from any thread. The callback runs once on the event-loop thread, unless the call itself returns
 * an error. */
MYCO_API int myco_access_update_async(
    struct myco *node, const struct myco_access_change *change, myco_result_cb cb, void *data);

/* Blocking form of myco_access_update_async(). `version`, if given, receives the new version. */
MYCO_API int myco_access_update(struct myco *node, const struct myco_access_change *change,
    uint64_t *version, struct myco_err *err);

#ifdef __cplusplus
}
#endif

#endif
