# Jobs and schedules across stops and restarts, on whole nodes in the simulator.
myco_test(job_control LAYERS core)
