# The pauses between the steps of a shard transfer.
myco_test(move_pacing LAYERS core)
