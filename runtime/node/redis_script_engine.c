/* Loads the engine for scripts: any node may come to lead a database, also one that serves no clients. */
#include "node/redis_script_engine.h"

#include <dlfcn.h>

#include "base/err.h"
#include "sandbox/lua_path.h"
#include "sandbox/missing_module.h"

const struct redis_engine_calls *node_load_engine(struct myco_err *err)
{
    char path[MYCO_LUA_PATH_MAX];
    if (!myco_module_path(REDIS_ENGINE_MODULE, path)) {
        myco_missing_module(REDIS_ENGINE_MODULE, err);
        return NULL;
    }
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (library == NULL) {
        myco_err(err, MYCO_EIO, "%s", dlerror());
        return NULL;
    }
    const struct redis_engine_calls *calls = dlsym(library, REDIS_ENGINE_SYMBOL);
    if (calls != NULL && calls->version == REDIS_ENGINE_VERSION) return calls;
    myco_err(err, MYCO_EVERSION,
        "the Redis script engine %.200s does not match the library's version %s", path,
        myco_version());
    dlclose(library);
    return NULL;
}
