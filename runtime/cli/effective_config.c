/* Reports the value and source of each option of a running node, for `pulse config`. */
#include "cli/run.h"

#include <string.h>

#include "consensus/state/policy_msgpack.h"

static const char *option_source(const struct myco_run_options *options, size_t index)
{
    if (myco_option_set_has(&options->on_command_line, index)) return "command line";
    if (myco_option_set_has(&options->in_environment, index)) return "environment";
    return myco_option_set_has(&options->in_file, index) ? "configuration" : "default";
}

static const char *option_default(const struct myco_option *option)
{
    if (option->default_help) return option->default_help;
    if (option->default_text) return option->default_text;
    if (option->implied_default) return option->implied_default;
    return option->type == MYCO_OPTION_BOOL ? "false" : "none";
}

/* Masks the text between "//" and "@" in a URL, because it may contain a password. */
static void mask_url_password(struct myco_buf *text)
{
    char *slashes = myco_memmem(text->data, text->size, "//", 2);
    char *end =
        slashes ? memchr(slashes, '@', (size_t)((char *)text->data + text->size - slashes)) : NULL;
    if (!end || memchr(slashes + 2, '/', (size_t)(end - slashes - 2))) return;
    memset(slashes + 2, '*', (size_t)(end - slashes - 2));
}

static void pack_option(msgpack_packer *pack, const struct myco_run_options *options, size_t index)
{
    const struct myco_option *option = &myco_run_options[index];
    struct myco_buf text = {0};
    myco_option_format(option, options, &text);
    if (option->is_secret && text.size > 0) memset(text.data, '*', text.size);
    if (text.size > 0) mask_url_password(&text);
    const char *source = option_source(options, index);
    bool is_default = strcmp(source, "default") == 0,
         omit_value = is_default && option->default_help;
    if (is_default && option->implied_default) {
        myco_buf_clear(&text);
        myco_buf_printf(&text, "%s", option->implied_default);
    }
    msgpack_pack_map(pack, 5);
    myco_pack_key_str(pack, "option", option->name);
    myco_pack_str(pack, "value");
    msgpack_pack_str_with_body(
        pack, omit_value ? "" : (const char *)text.data, omit_value ? 0 : text.size);
    myco_pack_key_str(pack, "source", source);
    myco_pack_key_str(pack, "default", option_default(option));
    myco_pack_key_str(pack, "doc", option->doc);
    myco_buf_free(&text);
}

static int on_options_request(struct myco_slice arguments, struct myco_reply *reply, void *data)
{
    (void)arguments;
    struct myco_buf out = {0};
    msgpack_packer pack;
    size_t option_count = 0;
    while (myco_run_options[option_count].name) option_count++;
    myco_pack_init(&pack, &out);
    msgpack_pack_array(&pack, option_count);
    for (size_t i = 0; i < option_count; i++) pack_option(&pack, data, i);
    int rc = out.failed ? MYCO_ENOMEM : myco_reply_set(reply, myco_bytes(out.data, out.size));
    myco_buf_free(&out);
    return rc;
}

int myco_register_options_function(
    struct myco *node, const struct myco_run_options *options, struct myco_err *err)
{
    int rc = myco_expose(node, "program.options", on_options_request, (void *)(uintptr_t)options);
    return rc ? myco_err(err, rc,
                    "cannot make the node's options available to `pulse config`: registering the "
                    "function program.options failed")
              : 0;
}
