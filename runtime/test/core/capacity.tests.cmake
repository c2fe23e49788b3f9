# Drains and placement on nodes whose memory or disk is too small.
myco_test(capacity LAYERS core)
