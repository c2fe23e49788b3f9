# Whole cores in the simulator: a septum asked for at the birth, consumers of streams whose links break, calls that
# are cancelled, septa that are new, nodes that are killed while they leave, services that very many offer, nodes that are
# all slow, uploads that a policy's rules bring about, epochs that streams refuse, candidates that resign at once, members
# that come and go, a start of all nodes together, a machine that stood still, what producers sent twice, and what a birth,
# a move, an offer and a restart must not do; and when a node rests, a cluster naps, and a run is answered in the call.
if(TARGET myco_node)
  foreach(test birth cancel consumers copies fresh gates leaving long_runs lookup nap offsets patience pledge producers prompt resigned rest stood stream_fences together uploads visitors voters)
    myco_test(${test} LAYERS node)
  endforeach()
endif()
