/* The `pulse` program, which runs main.lua with a line editor. */
#include <locale.h>
#include <uv.h>

#include "base/descriptors.h"
#include "base/err.h"
#include "bridge/bridge.h"
#include "line_editor.h"
#include "platform/process.h"

int main(int argc, char **argv)
{
    static const struct myco_bridge_module modules[] = {
#ifdef PULSE_HAS_LIBEDIT /* Otherwise, `require` finds pulse/line.lua. */
        {"pulse.line", pulse_open_line_editor},
#endif
        {NULL, NULL}};
    struct myco_err err = {0};
    setlocale(LC_CTYPE, ""); /* the line editor counts characters, not bytes */
    myco_os_reserve_closed_stdio();
    int rc = myco_os_program_init(&argc, &argv);
    if (rc) myco_err(&err, MYCO_EIO, "cannot start: %s", uv_strerror(rc));
    if (rc || myco_descriptors_ensure_standard(&err)) return myco_perror(&err);
    return myco_bridge_run_builtin("pulse/main.lua", argc - 1, argv + 1, modules);
}
