# Consensus: the replicated log on libraft (raft/), the state that it replicates (state/), and those who act on it (leader/).
file(GLOB consensus_sources RELATIVE ${CMAKE_CURRENT_SOURCE_DIR}/consensus CONFIGURE_DEPENDS consensus/*/*.c)
myco_layer(consensus SOURCES ${consensus_sources}
  NEEDS base env wire gossip store stream object
  LIBS PkgConfig::MYCO_RAFT PkgConfig::MYCO_MSGPACK)
