myco_layer(gossip SOURCES swim.c members.c suspicion.c probe.c broadcast_queue.c sync.c codec.c keyring.c invariants.c
           NEEDS base env LIBS m)
