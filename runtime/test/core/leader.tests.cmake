# What the consensus leader and a new node accept from policies, operators and peers.
myco_test(bootstrap_messages LAYERS core)
myco_test(leader_checks LAYERS core)
