package mycorrizal

import (
	"fmt"
	"slices"
	"testing"
)

func TestScanRange(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "hyphae=8"))
	ops := []Op{OpPut("a", nil), OpPut("z", nil)}
	var all []string
	for i := range 2500 {
		all = append(all, fmt.Sprintf("k%04d", i))
		ops = append(ops, OpPut(all[i], []byte(all[i])))
	}
	must(b.Batch(ctx, ops...))
	keys := func(options ScanOptions) (found []string) {
		for entry, err := range b.ScanWith(ctx, options) {
			check(err)
			equal(t, string(entry.Value) == entry.Key, !options.KeysOnly)
			found = append(found, entry.Key)
		}
		return found
	}
	equal(t, keys(ScanOptions{Prefix: "k", Sorted: true}), all)
	equal(t, keys(ScanOptions{Start: "k0010", End: "k0020", PageSize: 3, KeysOnly: true}), all[10:20])
	slices.Reverse(all)
	equal(t, keys(ScanOptions{Prefix: "k", End: "k2400", Reverse: true}), all[100:])
}
