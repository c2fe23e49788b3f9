/* `sim --timed`: what its files share. */
#ifndef MYCO_SIM_TIMED_TIMED_H
#define MYCO_SIM_TIMED_TIMED_H

#include "core/schedule/schedule.h"
#include "sim/world.h"

/* jobs.c */
struct sim_timed_jobs;
struct sim_timed_jobs *sim_timed_jobs_of(const struct sim_world *world); /* timed.c */
struct sim_timed_jobs *sim_timed_jobs_new(struct sim_world *world);
void sim_timed_jobs_free(struct sim_timed_jobs *jobs);
void sim_timed_jobs_start(struct sim_timed_jobs *jobs);
void sim_timed_jobs_stop(struct sim_timed_jobs *jobs); /* no more are pushed */
bool sim_timed_jobs_over(void *world);                 /* all that were pushed are done */
void sim_timed_jobs_report(const struct sim_timed_jobs *jobs, FILE *file);

#endif
