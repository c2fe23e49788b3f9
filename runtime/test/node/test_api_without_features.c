/* Tests calls that have a fallback for a cluster in which no feature is active. */
#include "api_kit.h"
#include "wire/feature.h"

/* The linker substitutes this for myco_features_supported(). */
struct myco_features __wrap_myco_features_supported(void);
struct myco_features __wrap_myco_features_supported(void)
{
    return (struct myco_features){0};
}

static void test_conditional_policy(struct myco *node)
{
    static const char source[] =
        "return { kind = 'slow_subscriber', doc = 'A test.', react = function() return 'block' end,"
        "examples = { { given = { subject = 'a', queue = '', waiting = 1, bytes = 1 },"
        "expect = 'block' } } }";
    struct myco_policy_options options = MYCO_POLICY_OPTIONS_INIT;
    uint64_t version = 0;
    options.if_version = MYCO_POLICY_BUILT_IN;
    for (int attempt = 0; attempt < 3; attempt++) {
        if (attempt == 2) options.if_version = version;
        is_int(myco_policy_apply_with(
                   node, "slow_subscriber", "test", myco_str(source), &options, 0, &version, NULL),
            attempt == 1 ? MYCO_ECONFLICT : 0, "the node itself checks the version of a policy");
    }
}

int main(void)
{
    struct myco *node = kit_single("solo");
    test_conditional_policy(node);
    myco_close(node);
    return plan_done();
}
