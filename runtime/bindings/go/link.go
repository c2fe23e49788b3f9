package mycorrizal

// This file links the installed library. In the module that scripts/sdk writes, it links a static library of the module.

// #cgo pkg-config: mycorrizal
import "C"
