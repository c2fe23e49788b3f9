/* Tests that a forked child gets its own watchdog thread for workflow functions. */
#include <lauxlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "record_lua/transform/watchdog.h"
#include "tap.h"

static void interrupt(lua_State *L, lua_Debug *frame)
{
    (void)frame;
    luaL_error(L, "interrupted");
}

static bool is_endless_loop_interrupted(void)
{
    struct myco__watchdog_entry entry = {.L = luaL_newstate(), .hook = interrupt};
    if (myco__watchdog_add(&entry)) return false;
    myco__watchdog_arm(&entry, 1);
    bool is_interrupted = luaL_dostring(entry.L, "while true do end");
    myco__watchdog_remove(&entry);
    lua_close(entry.L);
    return is_interrupted;
}

int main(void)
{
    struct myco__watchdog_entry inherited = {0};
    int status;
    if (myco__watchdog_add(&inherited)) bail_out("cannot start the watchdog");
    /* A thread that is still starting can hold a lock of AddressSanitizer's allocator, which the
     * child would inherit. The watchdog allocates nothing once it runs. */
    ok(is_endless_loop_interrupted(), "the parent's loop is interrupted");
    pid_t child = fork();
    if (child == 0) {
        alarm(30);
        bool is_interrupted = is_endless_loop_interrupted();
        myco__watchdog_remove(&inherited);
        _exit(!is_interrupted || !is_endless_loop_interrupted());
    }
    if (child < 0 || waitpid(child, &status, 0) != child) bail_out("cannot fork");
    is_int(status, 0, "the child's loop is interrupted, also after it removes an inherited entry");
    ok(is_endless_loop_interrupted(), "the parent's loop is still interrupted");
    myco__watchdog_remove(&inherited);
    return plan_done();
}
