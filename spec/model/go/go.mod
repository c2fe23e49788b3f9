module model

go 1.23.0

require mycorrizal v0.0.0

replace mycorrizal => ../../../runtime/bindings/go
