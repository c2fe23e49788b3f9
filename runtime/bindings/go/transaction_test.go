package mycorrizal

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestUpdateCombinesWritesToOneKey(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", ""))
	put := func(options ...WriteOption) func(*Tx) { return func(tx *Tx) { tx.Put("k", nil, options...) } }
	remove := func(tx *Tx) { tx.Delete("k") }
	for name, c := range map[string]struct {
		first, second func(*Tx)
		err           error
		hours         time.Duration
	}{
		"TTL, KeepTTL":      {put(TTL(time.Hour)), put(KeepTTL()), nil, 1},
		"TTL, Put":          {put(TTL(time.Hour)), put(), nil, 0},
		"KeepTTL, KeepTTL":  {put(KeepTTL()), put(KeepTTL()), nil, 5},
		"Delete, KeepTTL":   {remove, put(KeepTTL()), nil, 0},
		"IfAbsent, Put":     {put(IfAbsent()), put(), ErrConflict, 5},
		"IfPresent, Put":    {put(IfPresent()), put(), nil, 0},
		"IfVersion, Delete": {put(IfVersion(999)), remove, ErrConflict, 5},
		"Put, IfAbsent":     {put(), put(IfAbsent()), ErrConflict, 5},
		"Delete, IfAbsent":  {remove, put(IfAbsent()), nil, 0},
		"Delete, IfPresent": {remove, put(IfPresent()), ErrConflict, 5},
		"failed Get, Put":   {func(tx *Tx) { _, _ = tx.Get("") }, put(), ErrInvalid, 5},
	} {
		t.Run(name, func(t *testing.T) {
			must(b.Put(ctx, "k", nil, TTL(5*time.Hour)))
			is(t, b.Update(ctx, func(tx *Tx) error {
				c.first(tx)
				c.second(tx)
				return nil
			}), c.err)
			equal(t, must(b.Get(ctx, "k")).TTL.Round(time.Hour), c.hours*time.Hour)
		})
	}
}

func TestUpdateValidatesTheReadsOfAFailedRun(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", ""))
	setBoth := func(v byte) { must(b.Commit(ctx, OpPut("{x}a", []byte{v}), OpPut("{x}b", []byte{v}))) }
	setBoth(1)
	declined := errors.New("declined")
	equal(t, b.Update(ctx, func(tx *Tx) error {
		tx.Put("{x}c", nil)
		a := must(tx.Get("{x}a"))[0]
		if a == 1 {
			setBoth(2)
		}
		if a != must(tx.Get("{x}b"))[0] {
			return errors.New("the keys differ")
		}
		return declined
	}), declined)
	is(t, failure(b.Get(ctx, "{x}c")), ErrNotFound)
}

func TestCommitNamesARepeatedKey(t *testing.T) {
	ctx, node := start(t)
	_, err := must(node.Bucket(ctx, "b", "")).Commit(ctx, OpIncrement("k", 1), OpDelete("k"))
	is(t, err, ErrInvalid)
	equal(t, strings.Contains(err.Error(), `"k" twice`), true)
}
