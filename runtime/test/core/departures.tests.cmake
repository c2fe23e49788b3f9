# Members that come and go, and addresses that other nodes reuse.
myco_test(departures LAYERS core)
