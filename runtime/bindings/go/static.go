//go:build mycorrizal_static

package mycorrizal

// The build tag mycorrizal_static links the program with the static library and the archives of its dependencies.

// #cgo pkg-config: --static mycorrizal
// #cgo LDFLAGS: -static
import "C"
