/* Who may do what by way of pulse: users and their roles, agreed on by the cluster. A part of
 * <mycorrizal.h>, which includes it: the same rules hold. The host itself may do everything. */
#include <mycorrizal.h> /* includes this one at its place */

#ifndef MYCORRIZAL_ACCESS_H
#define MYCORRIZAL_ACCESS_H

#ifdef __cplusplus
extern "C" {
#endif

/* Who is that? `credential` is what `mycorrizal token --user` printed, or "NAME:SECRET" of a user
 * who has a secret. result->value: the name. EDENIED: nobody, and the message does not say why;
 * EFULL: too many ask at once. It takes some 50 ms of another thread, on purpose. Any thread. */
MYCO_API int myco_login_async(
    struct myco *node, struct myco_slice credential, myco_result_cb cb, void *data);

struct myco_access_change {
    size_t size;                /* sizeof(struct myco_access_change) */
    const char *name;           /* "user/alice", "role/reader"; at most 95 bytes */
    struct myco_slice document; /* MessagePack, at most 4,000 bytes; empty: it is deleted */
    struct myco_slice secret; /* of a user: only a hash of it is kept (scrypt). Empty: as before */
    uint64_t version;         /* of the document that this one replaces; 0: there is none */
};
#define MYCO_ACCESS_CHANGE_INIT MYCO_SIZED(struct myco_access_change)
/* result->version: the new one. ECONFLICT: another was faster. All is copied. Any thread. */
MYCO_API int myco_access_async(
    struct myco *node, const struct myco_access_change *change, myco_result_cb cb, void *data);
/* Rises with every change: what myco_inspect("access") said before then is old. Any thread. */
MYCO_API uint64_t myco_access_version(struct myco *node);

#ifdef __cplusplus
}
#endif

#endif
