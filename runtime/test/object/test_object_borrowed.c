/* Catches: a borrowed view that does not pass a call on to its store, offers an operation that the
 * store lacks, or loses or repeats a callback when it is closed. */
#include "object/borrowed_store.h"

#include "object/encryption_at_rest.h"
#include "object_conformance.h"
#include "object_world.h"

static struct object_world world;

static bool wait_for(bool *done, void *data)
{
    return object_world_wait(data, done);
}

static struct myco_object_store *open_store(void)
{
    return myco_object_file_store_new(world.env, world.disk);
}

static void test_close(void)
{
    struct conformance_answer answers[3] = {{0}}, other = {0};
    struct myco_object_store *store = open_store(), *view = myco_object_store_borrow(store);
    ok(!view->ops->del_many && !view->ops->reencrypt,
        "a view lacks the optional operations that its store lacks");
    view->ops->put(view, "k", myco_str("v"), 0, conformance_on_done, &answers[0]);
    view->ops->get(view, "k", 0, 0, conformance_on_get, &answers[1]);
    view->ops->list(view, "", conformance_on_list, &answers[2]);
    store->ops->put(store, "other", myco_str("v"), 0, conformance_on_done, &other);
    view->ops->close(view);
    for (int i = 0; i < 3; i++)
        is_int(answers[i].status, MYCO_ECANCELED, "closing a view cancels its call %d", i);
    object_world_settle(&world);
    for (int i = 0; i < 3; i++) is_int(answers[i].calls, 1, "call %d calls back only once", i);
    ok(other.done && other.status == 0, "closing a view does not cancel a call of the store");
    store->ops->close(store);
}

/* The file driver has no del_many. This one deletes only the last key. */
static void delete_last(struct myco_object_store *store, const char *const *keys, size_t count,
    myco_object_cb cb, void *data)
{
    store->ops->del(store, keys[count - 1], cb, data);
}

static void test_del_many(void)
{
    struct conformance_answer answer = {0};
    struct myco_object_store *store = open_store();
    struct myco_object_ops ops = *store->ops;
    ops.del_many = delete_last;
    store->ops = &ops;
    struct myco_object_store *view = myco_object_store_borrow(store);
    conformance_put(&(struct conformance){view, wait_for, &world}, &answer, "b", myco_str("v"), 0);
    conformance_reset(&answer);
    view->ops->del_many(view, (const char *const[]){"a", "b"}, 2, conformance_on_done, &answer);
    ok(wait_for(&answer.done, &world) && answer.status == 0, "del_many succeeds through a view");
    conformance_reset(&answer);
    view->ops->get(view, "b", 0, 0, conformance_on_get, &answer);
    ok(wait_for(&answer.done, &world) && answer.status == MYCO_ENOTFOUND,
        "the store receives the keys of del_many");
    conformance_reset(&answer);
    view->ops->close(view);
    store->ops->close(store);
}

static void test_reencrypt(void)
{
    struct conformance_answer answer = {0};
    struct myco_store_keys keys = {.key_count = 1};
    memset(&keys.keys[0], 1, sizeof keys.keys[0]);
    struct myco_object_store *store = myco_object_encrypted_new(open_store(), &keys);
    conformance_put(&(struct conformance){store, wait_for, &world}, &answer, "e", myco_str("v"), 0);
    store->ops->close(store);

    keys.keys[keys.key_count++] = keys.keys[0];
    memset(&keys.keys[0], 2, sizeof keys.keys[0]);
    store = myco_object_encrypted_new(open_store(), &keys);
    struct myco_object_store *view = myco_object_store_borrow(store);
    conformance_reset(&answer);
    view->ops->reencrypt(view, "e", conformance_on_done, &answer);
    ok(wait_for(&answer.done, &world) && answer.status == 0, "reencrypt succeeds through a view");
    conformance_reset(&answer);
    view->ops->reencrypt(view, "e", conformance_on_done, &answer);
    ok(wait_for(&answer.done, &world) && answer.status == MYCO_EEXISTS,
        "the object then uses the current key");
    conformance_reset(&answer);
    view->ops->close(view);
    store->ops->close(store);
}

int main(void)
{
    object_world_sim(&world, 1, 1);
    test_close();
    test_del_many();
    test_reencrypt();
    object_world_close(&world);
    return plan_done();
}
