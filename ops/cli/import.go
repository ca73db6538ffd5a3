package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v3"
	"golang.org/x/sync/semaphore"

	"github.com/pairdb/coordinator/ops/internal/imports"
	"github.com/pairdb/coordinator/rpc/client"
)

func (in *invocation) importCommands() *cli.Command {
	return &cli.Command{Name: "import", Usage: "Import the data of Redis or of the earlier PairDB", Commands: []*cli.Command{
		in.importRedisCommand(), in.importPairDBCommand(),
	}}
}

// importing is an import in progress. It is the sink of its source.
type importing struct {
	tally
	in          *invocation
	overwrite   bool
	maxErrors   int64
	concurrency int

	client  *client.Client
	ctx     context.Context // of the import
	stop    context.CancelCauseFunc
	entries chan imports.Entry
	memory  *semaphore.Weighted // bytes of entries that were read but not yet written
	kept    atomic.Int64
	// Only the reader of the source changes these.
	damaged  int64
	skipped  map[string]*skipped // by kind
	printing sync.Mutex
}

// skipped counts entries of a kind that are not imported.
type skipped struct {
	Count int64    `json:"count"`
	Names []string `json:"names,omitempty"` // of the first ones
}

// skippedNames is how many names are listed for each kind.
const skippedNames = 5

// importResult is the result of an import.
type importResult struct {
	Written int64               `json:"written"`
	Kept    int64               `json:"kept"` // keys that existed already
	Skipped map[string]*skipped `json:"skipped,omitempty"`
	Damaged int64               `json:"damaged"`
	Failed  int64               `json:"failed"` // keys that could not be written
	Bytes   int64               `json:"bytes"`
	Seconds float64             `json:"seconds"`
}

func (r *importResult) print(w io.Writer) error {
	if _, err := fmt.Fprintf(w, "%s written, %d kept because they existed already\n", count(r.Written, "key"), r.Kept); err != nil || len(r.Skipped) == 0 {
		return err
	}
	rows := [][]string{{"NOT IMPORTED", "COUNT", "KEYS"}}
	for _, kind := range slices.Sorted(maps.Keys(r.Skipped)) {
		s := r.Skipped[kind]
		names := strings.Join(s.Names, ", ")
		if len(s.Names) > 0 && s.Count > int64(len(s.Names)) {
			names += ", ..."
		}
		rows = append(rows, []string{kind, strconv.FormatInt(s.Count, 10), names})
	}
	return table(w, rows)
}

func (i *importing) String() string { return fmt.Sprintf("%s, %d kept", &i.tally, i.kept.Load()) }

// flags returns the flags of an import.
func (i *importing) flags(uses string, own ...cli.Flag) []cli.Flag {
	return i.in.flags(uses, append(own,
		&cli.BoolFlag{Name: "overwrite", Destination: &i.overwrite, Usage: "replace the values of existing keys"},
		concurrencyFlag(&i.concurrency),
		&cli.Int64Flag{Name: "max-errors", Destination: &i.maxErrors, Value: 1000, Usage: "stop after this `NUMBER` of failed writes; 0: never"})...)
}

// run writes everything that read passes to the import, and prints the result. It fails at
// once if one of the tenants does not exist.
func (i *importing) run(ctx context.Context, tenants []string, read func(context.Context) error) error {
	if err := i.in.needTenants(ctx, tenants); err != nil {
		return err
	}
	conn, err := i.in.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	if i.client, err = i.in.pipeline(conn); err != nil {
		return err
	}
	defer i.client.Close()
	i.ctx, i.stop = context.WithCancelCause(ctx)
	defer i.stop(nil)
	i.entries, i.memory = make(chan imports.Entry, i.concurrency*laneRecords), semaphore.NewWeighted(maxLoadBytes)
	i.start = time.Now()
	hide := i.in.show(i)
	var workers sync.WaitGroup
	for range i.concurrency {
		workers.Go(func() {
			for e := range i.entries {
				i.write(&e)
				i.memory.Release(weight(&e))
			}
		})
	}
	err = read(i.ctx)
	close(i.entries)
	workers.Wait()
	hide()
	result := importResult{
		Written: i.records.Load(), Kept: i.kept.Load(), Skipped: i.skipped, Damaged: i.damaged, Failed: i.failed.Load(),
		Bytes: i.bytes.Load(), Seconds: time.Since(i.start).Seconds(),
	}
	return errors.Join(i.in.answerObject(&result, result.print), i.failure(ctx, err))
}

func (i *importing) failure(ctx context.Context, err error) error {
	failed := i.failed.Load()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case i.ctx.Err() != nil:
		return context.Cause(i.ctx)
	case err != nil:
		return err
	case failed+i.damaged > 0:
		return fmt.Errorf("not everything was imported: %d damaged, %d not written", i.damaged, failed)
	}
	return nil
}

func weight(e *imports.Entry) int64 { return int64(len(e.Key) + len(e.Value)) }

// Add passes an entry to a worker.
func (i *importing) Add(e imports.Entry) error {
	if e.Expires != 0 && e.Expires <= time.Now().UnixMilli() {
		i.Skipped("expired key", e.Key, 1)
		return nil
	}
	if err := i.memory.Acquire(i.ctx, weight(&e)); err != nil {
		return err
	}
	select {
	case i.entries <- e:
		return nil
	case <-i.ctx.Done():
		return i.ctx.Err()
	}
}

// Damaged names an entry that cannot be read.
func (i *importing) Damaged(where string, err error) {
	i.damaged++
	i.printing.Lock()
	defer i.printing.Unlock()
	fmt.Fprintf(i.in.Stderr, "damaged: %s: %s\n", where, oneLine(err.Error()))
}

// Skipped counts entries that are not imported.
func (i *importing) Skipped(kind, name string, n int64) {
	if i.skipped == nil {
		i.skipped = map[string]*skipped{}
	}
	s := i.skipped[kind]
	if s == nil {
		s = new(skipped)
		i.skipped[kind] = s
	}
	s.Count += n
	if name != "" && len(s.Names) < skippedNames {
		s.Names = append(s.Names, strings.ToValidUTF8(name, "\uFFFD"))
	}
}

func (i *importing) write(e *imports.Entry) {
	if i.ctx.Err() != nil {
		return
	}
	request := client.WriteRequest{Tenant: e.Tenant, Key: e.Key, Value: e.Value, IfAbsent: !i.overwrite}
	if e.Expires != 0 {
		request.ExpiresAt = time.UnixMilli(e.Expires)
	}
	err := i.in.retry(i.ctx, func(ctx context.Context) error {
		_, err := i.client.Write(ctx, request)
		return err
	})
	switch {
	case err == nil:
		i.records.Add(1)
		i.bytes.Add(weight(e))
	case errors.Is(err, client.ErrConditionNotMet):
		i.kept.Add(1)
	case i.ctx.Err() != nil: // interrupted, which is reported once
	case failsAll(err):
		i.stop(err)
	default:
		n := i.failed.Add(1)
		i.printing.Lock()
		fmt.Fprintf(i.in.Stderr, "key %q: %s\n", e.Key, i.in.explain(err))
		i.printing.Unlock()
		if i.maxErrors > 0 && n >= i.maxErrors {
			i.stop(fmt.Errorf("stopped after %d failed writes", n))
		}
	}
}
