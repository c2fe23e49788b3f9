# The control plane under faults, on a simulated cluster (control_kit.h).
foreach(test accept_loss campaigns control_messages due_items gossip_keys joining large_cluster
    operator_commands policy_results reshard_faults store_requests)
  myco_test(${test} LAYERS core)
endforeach()
