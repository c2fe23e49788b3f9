myco_layer(gossip SOURCES swim.c members.c suspicion.c failure_detection.c broadcast_queue.c sync.c addressing.c copy_check.c codec.c datagram_encryption.c invariants.c
           NEEDS base env LIBS m)
