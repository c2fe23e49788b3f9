/* A GCC plug-in that warns when a caller drops a status. DroppedStatus.cmake builds and loads it.
 *
 * This project reports failure in a signed integer, a bool or an enum, so the plug-in has the effect
 * of [[nodiscard]] on every function that returns one. Unlike that attribute, it cannot be forgotten
 * on a new function, and it covers calls through pointers. It skips a call that is cast to void, and
 * the functions that are in system headers, never return, or have MYCO_OPTIONAL_RESULT. */
#include <gcc-plugin.h>

#include <plugin-version.h>
#include <stringpool.h>
#include <tree.h>

#include <attribs.h>
#include <c-family/c-common.h>
#include <diagnostic.h>
#include <tree-iterator.h>

int plugin_is_GPL_compatible; /* GCC loads only plug-ins that define this symbol. */

static const struct attribute_spec optional_result = {"myco_optional_result", 0, 0, true};

static bool is_status_type(tree type)
{
    if (TREE_CODE(type) == INTEGER_TYPE) return !TYPE_UNSIGNED(type);
    return TREE_CODE(type) == BOOLEAN_TYPE || TREE_CODE(type) == ENUMERAL_TYPE;
}

static bool is_exempt(tree function)
{
    bool never_returns = TREE_THIS_VOLATILE(function);
    return never_returns || DECL_IN_SYSTEM_HEADER(function) || fndecl_built_in_p(function) ||
           lookup_attribute(optional_result.name, DECL_ATTRIBUTES(function));
}

static void check_call(tree call)
{
    tree function = get_callee_fndecl(call);
    if (!is_status_type(TREE_TYPE(call)) || (function && is_exempt(function))) return;
    warning_at(EXPR_LOCATION(call), OPT_Wunused_result,
        "the status of %qE is dropped; handle it, or cast the call to %<void%> and give the reason "
        "in a comment",
        function ? function : CALL_EXPR_FN(call));
}

/* Checks an expression whose value is discarded. */
static void check_discarded(tree expression)
{
    if (!expression || !TREE_TYPE(expression) || VOID_TYPE_P(TREE_TYPE(expression))) return;
    switch (TREE_CODE(expression)) {
    case CALL_EXPR: check_call(expression); break;
    case COMPOUND_EXPR: check_discarded(TREE_OPERAND(expression, 1)); break;
    case NOP_EXPR: check_discarded(TREE_OPERAND(expression, 0)); break;
    case COND_EXPR:
        check_discarded(COND_EXPR_THEN(expression));
        check_discarded(COND_EXPR_ELSE(expression));
        break;
    default: break;
    }
}

/* Finds the places in which C discards a value. */
static tree visit(tree *pointer, int *, void *)
{
    tree node = *pointer;
    switch (TREE_CODE(node)) {
    case STATEMENT_LIST:
        for (tree_stmt_iterator i = tsi_start(node); !tsi_end_p(i); tsi_next(&i))
            check_discarded(tsi_stmt(i));
        break;
    case BIND_EXPR: check_discarded(BIND_EXPR_BODY(node)); break;
    case COMPOUND_EXPR: check_discarded(TREE_OPERAND(node, 0)); break;
    case COND_EXPR:
        if (!VOID_TYPE_P(TREE_TYPE(node))) break; /* It is an operator, not an if statement. */
        check_discarded(COND_EXPR_THEN(node));
        check_discarded(COND_EXPR_ELSE(node));
        break;
    case DO_STMT: check_discarded(DO_BODY(node)); break;
    case WHILE_STMT: check_discarded(WHILE_BODY(node)); break;
    case FOR_STMT:
        check_discarded(FOR_EXPR(node));
        check_discarded(FOR_BODY(node));
        break;
    default: break;
    }
    return NULL_TREE;
}

static void on_function(void *function, void *)
{
    walk_tree_without_duplicates(&DECL_SAVED_TREE((tree)function), visit, NULL);
}

static void on_attributes(void *, void *)
{
    register_attribute(&optional_result);
}

int plugin_init(struct plugin_name_args *plugin, struct plugin_gcc_version *version)
{
    if (!plugin_default_version_check(version, &gcc_version)) return 1;
    register_callback(plugin->base_name, PLUGIN_ATTRIBUTES, on_attributes, NULL);
    register_callback(plugin->base_name, PLUGIN_PRE_GENERICIZE, on_function, NULL);
    return 0;
}
