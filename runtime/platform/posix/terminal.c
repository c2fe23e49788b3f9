/* See terminal.h. */
#include "platform/terminal.h"

#include <locale.h>
#include <sys/ioctl.h>
#include <unistd.h>
#if defined(__APPLE__)
#include <xlocale.h>
#endif

bool myco_os_stdout_is_terminal(void)
{
    return isatty(STDOUT_FILENO);
}

void myco_os_terminal_size(int *columns, int *rows)
{
    struct winsize size;
    if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) || size.ws_col == 0 || size.ws_row == 0) return;
    *columns = size.ws_col;
    *rows = size.ws_row;
}

bool myco_os_stdin_has_input(void)
{
    int pending_bytes = 0;
    return ioctl(STDIN_FILENO, FIONREAD, &pending_bytes) == 0 && pending_bytes > 0;
}

bool myco_os_stdin_take_byte(char *byte)
{
    return myco_os_stdin_has_input() && read(STDIN_FILENO, byte, 1) == 1;
}

struct myco_locale *myco_os_use_program_locale(void)
{
    return (struct myco_locale *)uselocale(LC_GLOBAL_LOCALE);
}
