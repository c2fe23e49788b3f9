/* Runs a command in a temporary directory that has the TLS directories a, b and c of three nodes
 * with those names. Usage: with_certificates COMMAND [ARGUMENT...] */
#include <sys/wait.h>

#include "net/certificate_kit.h"

int main(int argc, char **argv)
{
    struct kit_ca ca;
    int status;
    if (argc < 2) bail_out("usage: with_certificates COMMAND [ARGUMENT...]");
    kit_ca_open(&ca);
    kit_install_new("a", &ca, "a");
    kit_install_new("b", &ca, "b");
    kit_install_new("c", &ca, "c");
    kit_ca_close(&ca);
    pid_t child = fork();
    if (child == 0) {
        if (chdir(kit_folder()) == 0) execvp(argv[1], argv + 1);
        perror(argv[1]);
        _exit(1);
    }
    return waitpid(child, &status, 0) != child || status != 0;
}
