/* `ca prepare`, `ca switch` and `ca finish`: the three steps of a CA rotation. */
#ifndef MYCO_CLI_CA_H
#define MYCO_CLI_CA_H

#include "cli/command.h"

extern const struct myco_command myco_ca_prepare_command, myco_ca_switch_command,
    myco_ca_finish_command;

#endif
