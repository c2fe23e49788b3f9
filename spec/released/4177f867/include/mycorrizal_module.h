/* Functions for modules that serve their own clients, as the `redis` module and the server for
 * `pulse` do. Applications do not need them. This header is included by mycorrizal.h. The rules
 * in mycorrizal.h for threads, errors and ownership also apply here. */
#include <mycorrizal.h> /* mycorrizal.h declares what this header needs, and then includes it. */

#ifndef MYCORRIZAL_MODULE_H
#define MYCORRIZAL_MODULE_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Authenticating clients ──────────────────────────────────────────────────────────────────── */

/* Authenticates a user. `credential` is the output of `mycorrizal token --user`, or "NAME:SECRET"
 * for a user who has a secret. On success, `result->value` is the user's name. The check runs on a
 * worker thread, and deliberately takes about 50 ms.
 *
 * If the credential is not valid, the call fails with MYCO_EDENIED and does not reveal why. Fails
 * with MYCO_EFULL if too many logins are in progress. May be called from any thread. The callback
 * runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_login_async(
    struct myco *node, struct myco_slice credential, myco_result_cb cb, void *data);

/* Blocking form of myco_login_async(). If `user` is not NULL, it receives the user's name, and
 * the caller must release it with myco_value_release(). */
MYCO_API int myco_login(
    struct myco *node, struct myco_slice credential, struct myco_value *user, struct myco_err *err);

/* Returns a number that increases with every change to users or roles. If you cache the `access`
 * document from myco_inspect(), use this number to detect that your copy is stale. May be called
 * from any thread. */
MYCO_API uint64_t myco_access_version(struct myco *node);

/* ── Calling host functions ──────────────────────────────────────────────────────────────────── */

/* Calls the host function `name` with a MessagePack array of arguments. The caller must release
 * `*value` with myco_value_release().
 *
 * Returns the function's error code, or MYCO_ENOTFOUND if there is no such function. Call this
 * function only on the event-loop thread. On any other thread, the call fails with MYCO_EINVAL. */
MYCO_API int myco_call(struct myco *node, const char *name, struct myco_slice arguments,
    struct myco_value *value, struct myco_err *err);

/* Calls `cb` with the name of each host function, newest first. All calls of `cb` happen before
 * myco_functions() returns. Call myco_functions() only on the event-loop thread. */
MYCO_API void myco_functions(
    struct myco *node, void (*cb)(const char *name, void *data), void *data);

#ifdef __cplusplus
}
#endif

#endif
