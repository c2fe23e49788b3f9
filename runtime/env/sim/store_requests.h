/* Fails or delays some of the requests to the shared disk, which is the simulated object store, and
 * counts all of them. */
#pragma once

#include "env/sim/sim.h"

enum myco_sim_request {
    MYCO_SIM_PUT = 1,
    MYCO_SIM_GET = 2,
    MYCO_SIM_LIST = 4,
    MYCO_SIM_DELETE = 8,
    MYCO_SIM_ANY_REQUEST = 15
};

struct myco_sim_store_fault {
    unsigned requests; /* A set of enum myco_sim_request. */
    int error;         /* 0 only delays. After ETIMEDOUT, a request may have taken effect. */
    uint64_t delay_ms;
    uint64_t end_ms; /* The true time from which new requests are unaffected. */
};
/* Replaces the fault that the host's requests suffer. It outlasts the host's crashes. */
void myco_sim_set_store_fault(
    struct myco_sim *sim, unsigned host, const struct myco_sim_store_fault *fault);

struct myco_sim_store_usage {
    uint64_t requests, failed_requests, listed_keys;
};
/* Returns what all hosts have asked of the store since the start. */
struct myco_sim_store_usage myco_sim_store_usage(const struct myco_sim *sim);
