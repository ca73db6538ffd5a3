package engine_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// watch records what a watch sends for a time, and returns the last token.
func (s *side) watch(token []byte, d time.Duration) (sent []string, next []byte) {
	ctx, cancel := context.WithTimeout(s.w.Context(), d)
	defer cancel()
	var mu sync.Mutex
	// it ends with ctx
	_ = s.Engine().Watches.Watch(ctx, coord.Free{}, coord.WatchRequest{Tenant: cluster.Tenant, Token: token},
		func(u coord.WatchUpdate) error {
			mu.Lock()
			defer mu.Unlock()
			for _, k := range u.Keys {
				sent = append(sent, k.Key+"="+string(k.Version.Value))
			}
			next = u.Token
			return nil
		})
	return sent, next
}

// restoreUnderLock restores a version of x that is newer than the value under a lock.
func restoreUnderLock(w *world, die func(coord.TransactionRequest)) coord.ImportResult {
	w.a.put("source", "restored")
	backup, err := cluster.TakeBackup(w.Context(), w.b.Engine(), nil)
	w.Must(err)
	die(transfer())
	result, err := w.b.Engine().Backups.Import(w.Context(), cluster.Tenant, []coord.KeyVersion{
		{Key: "x", Version: backup.Versions["source"]},
	})
	w.Must(err)
	return result
}

var featureScenarios = []scenario{
	{"level one waits only for a moment", finds(mutant.OneWaitsLikeQuorum), func(w *world) {
		w.dieBeforeCommit(transfer())
		found, err := w.b.read("x", coord.One, 4*moment)
		expect(w, "the read", fmt.Sprint(string(found.Value), err), "10<nil>")
		time.Sleep(1500 * time.Millisecond)
		expect(w, "x is locked", w.locked("x"), false)
	}},
	{"a listing waits for locks, and hides records and receipts", nil, func(w *world) {
		w.dieAfterCommit(keyed(writing(values{"x": "", "y": "new", "created": "new"}), "once"))
		w.a.heal()
		w.dieBeforeCommit(writing(values{"never": "new"}))
		page, err := w.b.Engine().Keys(w.Context(), coord.Free{},
			coord.KeysRequest{Tenant: cluster.Tenant, Limit: 100, Values: true})
		w.Must(err)
		for _, v := range page.Values {
			expect(w, "value of "+page.Keys[v.Index], string(v.Value), "new")
		}
		expect(w, "the keys", fmt.Sprintf("%q", slices.Sorted(slices.Values(page.Keys))), `["created" "y"]`)
	}},
	{"a backup has the transactions that ended before it, and no lock", nil, func(w *world) {
		full, err := cluster.TakeBackup(w.Context(), w.b.Engine(), nil)
		w.Must(err)
		w.dieAfterCommit(keyed(writing(values{"x": "", "y": "new", "created": "new"}), "once"))
		w.a.heal()
		w.dieBeforeCommit(writing(values{"never": "new"}))
		backup, err := cluster.TakeBackup(w.Context(), w.b.Engine(), full)
		w.Must(err)
		got := values{}
		for key, v := range backup.Versions {
			got[key] = fmt.Sprint(string(v.Value), v.Tombstone, v.Lock)
		}
		expect(w, "the backup", fmt.Sprint(backup.Incremental, got),
			"true map[created:newfalse <nil> never:true <nil> x:true <nil> y:newfalse <nil>]")
	}},
	{"a restore leaves the change under a lock", finds(mutant.RestoreOverLock), func(w *world) {
		expect(w, "the restore", restoreUnderLock(w, w.dieAfterCommit), coord.ImportResult{Kept: 1, Newer: 1})
		w.expectValues(values{"x": "9"})
	}},
	{"a restore waits for a lock", nil, func(w *world) {
		expect(w, "the restore", restoreUnderLock(w, w.dieBeforeCommit), coord.ImportResult{Written: 1})
		w.expectValues(values{"x": "restored"})
	}},
	{"a watch ends the transaction of a dead coordinator", nil, func(w *world) {
		_, token := w.b.watch(nil, 4*moment)
		watched := start(w, func() []string { sent, _ := w.b.watch(token, 2*time.Second); return sent })
		w.dieAfterCommit(keyed(writing(values{"created": "new"}), "once"))
		w.a.heal()
		w.dieBeforeCommit(writing(values{"never": "new"}))
		expect(w, "the watch", fmt.Sprint(watched()), "[created=new]")
	}},
	{"a first listing of a watch does not end before a lock", nil, func(w *world) {
		w.dieAfterCommit(writing(values{"created": "new"}))
		w.b.reject(onRecord)
		_, token := w.b.watch(nil, 4*moment)
		expect(w, "length of the token", len(token), 0)
		w.b.heal()
		sent, token := w.b.watch(nil, 4*moment)
		expect(w, fmt.Sprintf("%v has the key, and ends with a token", sent),
			slices.Contains(sent, "created=new") && len(token) > 0, true)
	}},
	{"a watch sends no expiry of a value that is renewed under a lock", nil, func(w *world) {
		_, err := w.a.Engine().KV.Write(w.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("old"), TTL: 2 * time.Second,
		})
		w.Must(err)
		w.b.reject(onRecord)
		watched := start(w, func() []string { sent, _ := w.b.watch(nil, 10*time.Second); return sent })
		time.Sleep(4 * moment)
		w.dieAfterCommit(writing(values{"k": "renewed"}))
		time.Sleep(5 * time.Second)
		expect(w, "k is locked", w.locked("k"), true)
		w.b.heal()
		sent := slices.DeleteFunc(watched(), func(s string) bool { return s[0] != 'k' })
		expect(w, "the watch", fmt.Sprint(sent), "[k=old k=renewed]")
	}},
	{"a resume token stays before a lock", finds(mutant.TokenPassesLock), func(w *world) {
		_, token := w.b.watch(nil, 4*moment)
		w.b.reject(onRecord)
		watched := start(w, func() []byte { _, next := w.b.watch(token, 6*moment); return next })
		w.dieAfterCommit(transfer())
		time.Sleep(moment)
		w.b.put("other", "1")
		token = watched()
		w.a.heal()
		sent, _ := w.a.watch(token, 6*moment)
		expect(w, fmt.Sprintf("%v has the transfer", sent),
			slices.Contains(sent, "x=9") && slices.Contains(sent, "y=11"), true)
	}},
	{"records and receipts do not count as stored", nil, func(w *world) {
		w.a.mustTransact(keyed(cluster.Transfer("x", "y", 0), "once"))
		time.Sleep(moment)
		tenant, err := w.a.Engine().Tenants.Tenant(w.Context(), cluster.Tenant)
		w.Must(err)
		sizes, err := w.a.Engine().Cluster.StoredSizes(w.Context(), []coord.Tenant{tenant})
		w.Must(err)
		expect(w, "stored bytes", sizes.Usage[0].Live, int64(len("x10y10")))
		expect(w, "both are measured", w.a.stats().RecordBytes > 0 && w.a.stats().ReceiptBytes > 0, true)
	}},
	{"an explanation shows a lock and its record", nil, func(w *world) {
		describe := func(key string) string {
			lock, err := w.b.Engine().Locks.LockOf(w.Context(), cluster.Tenant, key)
			w.Must(err)
			if lock == nil {
				return "none"
			}
			return lock.Record + " " + lock.State
		}
		w.dieAfterCommit(writing(values{"committed": "1"}))
		w.a.heal()
		w.dieBeforeCommit(transfer())
		expect(w, "the locks", fmt.Sprint(describe("committed"), ", ", describe("x"), ", ", describe("other")),
			"c1/0 committed, c1/1 open, none")
		w.b.get("y")
		expect(w, "the lock after an abort", describe("x"), "c1/1 aborted")
	}},
}
