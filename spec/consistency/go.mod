module consistency

go 1.23.0

require (
	github.com/anishathalye/porcupine v1.3.1
	mycorrizal v0.0.0
)

replace mycorrizal => ../../runtime/bindings/go
