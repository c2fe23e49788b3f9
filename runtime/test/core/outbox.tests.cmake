# The transactional outbox, on whole cores in the simulator.
if(TARGET myco_node)
  myco_test(outbox LAYERS node)
  myco_test(outbox_backup LAYERS node)
endif()
