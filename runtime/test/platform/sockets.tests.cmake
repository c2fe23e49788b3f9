myco_test(platform_sockets LAYERS platform)
