# The control plane under faults, on a simulated cluster (control_kit.h).
foreach(test accept_loss backup_damage backup_segments campaigns command_window control_messages copied_directory
    due_items gossip_keys handover_faults joining large_batches large_cluster last_upload operator_commands
    policy_results reshard_faults store_lease store_race store_requests)
  myco_test(${test} LAYERS core)
endforeach()
myco_test(completions POSIX_ONLY "it needs fork()" LAYERS core)
