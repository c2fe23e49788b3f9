/* See lua_conflict.h. */
#include "bridge/lua_conflict.h"

#include "bridge/dependencies.h"

int myco_lua_conflict_check(struct myco_err *err)
{
    return myco_dependencies_check(true, err);
}
