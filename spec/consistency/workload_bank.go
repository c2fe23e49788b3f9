package main

// bank: transactions move money between accounts that start at 0, so their total is always 0.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	myco "mycorrizal"
)

const (
	accountPrefix = "{bank}"
	accountCount  = 5
)

var bankWorkload = workload{
	septa:     []string{"txn"},
	start:     func(h *host) { h.startCallers(2, 50*time.Millisecond, h.useBank) },
	readFinal: scanFinal("bank", accountPrefix, "txn"),
	check:     checkBank,
}

func account(i int) string { return fmt.Sprint(accountPrefix, i) }

func (h *host) useBank(ctx context.Context) {
	b := h.buckets["txn"]
	e := &event{Workload: "bank", Op: pick("transfer", "audit"), Via: pick(viaCommit, viaUpdate), Start: now()}
	accounts, amount := rand.Perm(accountCount), 1+rand.Int64N(2)
	from, to := account(accounts[0]), account(accounts[1])
	var err error
	switch {
	case e.Op == "audit" && e.Via == viaCommit:
		e.Reads, err = auditWithCommit(ctx, b)
	case e.Op == "audit":
		e.Reads, err = auditWithUpdate(ctx, b)
	case e.Via == viaCommit:
		_, err = b.Commit(ctx, myco.OpIncrement(from, -amount), myco.OpIncrement(to, amount))
	default:
		err = b.Update(ctx, func(tx *myco.Tx) error {
			if err := deposit(tx, from, -amount); err != nil {
				return err
			}
			return deposit(tx, to, amount)
		})
	}
	h.end(e, err)
}

// deposit deletes an account that becomes empty, so that transactions also depend on absent keys.
func deposit(tx *myco.Tx, key string, amount int64) error {
	balance, err := getNumber(tx, key)
	if err != nil {
		return err
	}
	if balance+amount == 0 {
		tx.Delete(key)
	} else {
		tx.Put(key, encode(balance+amount))
	}
	return nil
}

func auditWithCommit(ctx context.Context, b *myco.Bucket) (map[string]int64, error) {
	var gets []myco.Op
	for i := range accountCount {
		gets = append(gets, myco.OpGet(account(i)))
	}
	results, err := b.Commit(ctx, gets...)
	balances := map[string]int64{}
	for i, result := range results {
		balances[account(i)] = decode(result.Value)
	}
	return balances, err
}

func auditWithUpdate(ctx context.Context, b *myco.Bucket) (map[string]int64, error) {
	balances := map[string]int64{}
	err := b.Update(ctx, func(tx *myco.Tx) (err error) {
		for i := 0; i < accountCount && err == nil; i++ {
			balances[account(i)], err = getNumber(tx, account(i))
		}
		return err
	})
	return balances, err
}

func checkBank(v *verdict, events history) {
	for _, e := range events.where(isSuccess) {
		var total int64
		for _, balance := range e.Reads {
			total += balance
		}
		if total != 0 {
			v.fail("wrong total", e)
		}
	}
}
