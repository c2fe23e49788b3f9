myco_test(platform_basics LAYERS platform)
myco_test(platform_calendar LAYERS base)
