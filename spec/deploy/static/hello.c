/* A service that runs until its standard input ends. Usage: hello [CONFIG [STORE [MEMORY_MAX]]] */
#include <mycorrizal.h>
#include <stdio.h>
#include <stdlib.h>

int main(int argc, char **argv)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *node;
    struct myco_err err;
    options.name = "hello";
    options.config = argc > 1 ? argv[1] : NULL;
    options.store = argc > 2 ? argv[2] : NULL;
    options.memory_max = argc > 3 ? strtoull(argv[3], NULL, 10) : 0;
    if (myco_open(&node, &options, &err) || myco_wait_ready(node, 30000, &err))
        return myco_perror(&err);
    puts("ready");
    fflush(stdout);
    while (getchar() != EOF) continue;
    myco_close(node);
}
