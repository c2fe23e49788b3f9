myco_test(platform_file LAYERS platform)
myco_test(platform_path LAYERS platform)
myco_test(platform_tree LAYERS platform)
