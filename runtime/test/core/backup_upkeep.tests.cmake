# The cost and the repair of backups, on whole cores in the simulator.
if(TARGET myco_node)
  myco_test(backup_cost LAYERS node)
  myco_test(backup_moves LAYERS node)
  myco_test(backup_parts LAYERS node)
  myco_test(backup_repair LAYERS node)
  myco_test(large_septa LAYERS node)
  myco_test(segment_deletion LAYERS node)
endif()
