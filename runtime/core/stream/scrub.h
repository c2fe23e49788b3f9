/* The scrub reads this node's files in the background, to find corruption before they are needed. */
#pragma once

struct myco_core;

void core_scrub_open(struct myco_core *core);
void core_scrub_tick(struct myco_core *core);
void core_scrub_free(struct myco_core *core);
