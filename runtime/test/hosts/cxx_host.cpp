// A C++ host: the initialisers compile, the functions link, and a name can be both a struct and a
// function. Usage: cxx_host DATA LUA_DIR
#include <mycorrizal.h>

#include <cstdio>
#include <string>

int main(int argc, char **argv)
{
    myco_options options = MYCO_OPTIONS_INIT;
    myco_err err;
    myco *node;
    struct myco_septum *carts;
    struct myco_schedule push = MYCO_SCHEDULE_INIT;
    myco_worker *worker;
    const myco_job *job;
    if (argc != 3) return 2;
    options.name = "cxx";
    options.data = argv[1];
    options.lua_path = argv[2];
    options.timeout_ms = 30000;
    push.verb = MYCO_SCHEDULE_PUSH;
    push.queue = "mail";
    push.data = myco_slice_from_str("welcome");
    if (myco_open(&node, &options, &err) || myco_wait_ready(node, 30000, &err) ||
        myco_septum(node, "carts", "kind=cache", &carts, &err) ||
        myco_schedule(node, &push, nullptr, &err) ||
        myco_worker_open(node, "mail", &worker, &err) ||
        myco_worker_next(worker, 30000, &job, &err))
        return myco_perror(&err);
    bool ok = std::string(static_cast<const char *>(job->data.data), job->data.size) == "welcome";
    myco_close(node);
    std::printf("%s 1 - a C++ host runs a job\n1..1\n", ok ? "ok" : "not ok");
    return !ok;
}
