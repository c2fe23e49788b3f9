/* Reloads the configuration: compares the running options with reread ones, on the node's loop. */
#include "cli/run.h"

#include <stdio.h>
#include <string.h>

#include "cli/init_and_token.h"
#include "node/apply_reload.h"
#include "node/call.h"
#include "node/secret_files.h"

#define OPTION_NAMES_SIZE 256

struct config_reload {
    struct myco_run_options *running, *new_options;
    struct myco_err *err;
    char changed[OPTION_NAMES_SIZE], restart_needed[OPTION_NAMES_SIZE];
};

static bool is_in_list(const char *name, const char *const *names)
{
    while (*names && strcmp(*names, name) != 0) names++;
    return *names != NULL;
}

static void add_name(char names[OPTION_NAMES_SIZE], const char *name)
{
    size_t used_size = strlen(names);
    snprintf(names + used_size, OPTION_NAMES_SIZE - used_size, "%s%s", used_size ? ", " : "", name);
}

static bool has_option_changed(const struct myco_option *option, const struct config_reload *reload)
{
    struct myco_buf old_text = {0}, new_text = {0};
    myco_option_format(option, reload->running, &old_text);
    myco_option_format(option, reload->new_options, &new_text);
    bool is_same = old_text.size == new_text.size &&
                   (old_text.size == 0 || memcmp(old_text.data, new_text.data, old_text.size) == 0);
    myco_secret_free(&old_text);
    myco_secret_free(&new_text);
    return !is_same;
}

/* Swaps an option's new value into `running`. The old value is freed with `new_options`. */
static void adopt_new_value(struct config_reload *reload, size_t index)
{
    const struct myco_option *option = &myco_run_options[index];
    char *old_value = (char *)reload->running + option->offset;
    char *new_value = (char *)reload->new_options + option->offset;
    for (size_t i = 0; i < option->width; i++) {
        char byte = old_value[i];
        old_value[i] = new_value[i];
        new_value[i] = byte;
    }
    reload->running->in_file.bits[index / 64] &= ~(UINT64_C(1) << index % 64);
    if (myco_option_set_has(&reload->new_options->in_file, index))
        myco_option_set_add(&reload->running->in_file, index);
}

static void compare_reloaded_options(struct config_reload *reload)
{
    static const char *const reloadable[] = {"log", "labels", "tls_mode", "insecure_network", NULL};
    /* Changes to these options are ignored: they are used only once, to join or to bootstrap. */
    static const char *const ignored[] = {"token", "expect", "lease", NULL};
    for (size_t i = 0; myco_run_options[i].name; i++) {
        const struct myco_option *option = &myco_run_options[i];
        bool is_reloadable = is_in_list(option->name, reloadable);
        if (!is_in_list(option->name, ignored) && has_option_changed(option, reload))
            add_name(is_reloadable ? reload->changed : reload->restart_needed, option->name);
        if (is_reloadable) adopt_new_value(reload, i);
    }
    if (reload->running->declarations_hash != reload->new_options->declarations_hash)
        add_name(reload->restart_needed, "the configuration of septa, policies, modules, "
                                         "workflows, connections or remote access");
}

static int apply_reload(struct myco *node, void *data)
{
    struct config_reload *reload = data;
    if (reload->err->code == 0 && node_reload(node, &reload->new_options->node, reload->err) == 0)
        compare_reloaded_options(reload);
    node_reload_report(node, reload->err, reload->changed, reload->restart_needed);
    return 0;
}

void myco_reload_options(struct myco *node, struct myco_run_options *running,
    struct myco_run_options *new_options, struct myco_err *err)
{
    struct config_reload reload = {.running = running, .new_options = new_options, .err = err};
    char status[400] = "Reloaded";
    myco_find_tls_directory(new_options);
    int rc = node_call(node, apply_reload, &reload);
    if (rc) myco_err(err, rc, "%s", myco_strerror(rc));
    if (err->code)
        snprintf(status, sizeof status, "Reload failed: %.*s", (int)strcspn(err->message, "\n"),
            err->message);
    else if (*reload.restart_needed)
        snprintf(
            status, sizeof status, "Reloaded; a restart is needed for: %s", reload.restart_needed);
    myco_report_service_status(MYCO_OS_SERVICE_RUNNING, status);
}
