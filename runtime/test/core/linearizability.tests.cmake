# The simulator's linearizability checker.
myco_test(linearizability LAYERS sim)
