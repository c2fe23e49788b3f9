myco_test(route LAYERS route)
myco_test(relay LAYERS route)
myco_test(route_drain LAYERS route)
myco_test(route_one_way LAYERS route)
