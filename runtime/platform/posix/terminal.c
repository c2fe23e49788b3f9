/* See terminal.h. */
#include "platform/terminal.h"

#include <errno.h>
#include <locale.h>
#include <signal.h>
#include <string.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>
#if defined(__APPLE__)
#include <xlocale.h>
#endif

#define SIGNAL_COUNT 5

static const int signals[SIGNAL_COUNT] = {SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGTSTP};
static struct sigaction previous_actions[SIGNAL_COUNT];
static struct terminal_mode {
    struct termios settings;
    const char *sequence;
} normal_mode, changed_mode;
static volatile sig_atomic_t is_restored; /* The terminal may belong to the shell. */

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

/* A failure means that the terminal has gone, and so needs no mode. */
static void switch_mode(const struct terminal_mode *mode)
{
    if (tcsetattr(STDIN_FILENO, TCSANOW, &mode->settings) != 0 || !isatty(STDOUT_FILENO)) return;
    ssize_t written = write(STDOUT_FILENO, mode->sequence, strlen(mode->sequence));
    (void)written;
}

/* If Ctrl-Z has also stopped a parent script, the shell may already have taken the terminal. SIGTTOU
 * would then stop this process too early, and it would stop again after `fg`. */
static void on_signal(int number)
{
    int saved_errno = errno, i = 0;
    struct sigaction own_action;
    bool was_restored = is_restored; /* A stopped process is inside this handler. */
    bool owns_terminal = !was_restored || tcgetpgrp(STDIN_FILENO) == getpgrp();
    while (signals[i] != number) i++;
    void (*on_background_write)(int) = signal(SIGTTOU, SIG_IGN);
    if (owns_terminal) switch_mode(&normal_mode);
    is_restored = true;
    signal(SIGTTOU, on_background_write);
    sigaction(number, &previous_actions[i], &own_action);
    raise(number);
    sigaction(number, &own_action, NULL);
    if (owns_terminal) switch_mode(&changed_mode);
    is_restored = was_restored;
    errno = saved_errno;
}

void myco_os_terminal_catch_signals(void (*enter_mode)(void), const char *enter, const char *leave)
{
    normal_mode.sequence = leave;
    tcgetattr(STDIN_FILENO, &normal_mode.settings);
    changed_mode = (struct terminal_mode){normal_mode.settings, enter};
    for (int i = 0; i < SIGNAL_COUNT; i++) {
        struct sigaction action = {.sa_flags = SA_NODEFER};
        if (signals[i] != SIGINT) action.sa_flags |= SA_RESTART;
        action.sa_handler = on_signal;
        sigaction(signals[i], &action, &previous_actions[i]);
    }
    enter_mode();
    tcgetattr(STDIN_FILENO, &changed_mode.settings);
}

void myco_os_terminal_release_signals(void)
{
    for (int i = 0; i < SIGNAL_COUNT; i++) sigaction(signals[i], &previous_actions[i], NULL);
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
