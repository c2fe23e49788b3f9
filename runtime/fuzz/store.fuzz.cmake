myco_fuzz(journal LAYERS store)
myco_fuzz(container LAYERS store RUNS 6000)
