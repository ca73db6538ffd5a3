package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/collection"
)

// ImportOptions configure an import.
type ImportOptions struct {
	Tenant      string // Tenant receives the keys of a source that has no tenants.
	Consistency string // Consistency is the level of the writes; empty selects the coordinator's default.
	Overwrite   bool   // Overwrite replaces the values of existing keys.
	Concurrency int    // Concurrency is the number of writes in flight, at least 1.
	MaxErrors   int64  // MaxErrors stops the import after this many failed writes; 0 means no limit.
}

// importJob is an import in progress, and the Sink that receives the source's entries.
type importJob struct {
	feeder
	conn     *remote.Conn
	reporter progress.Reporter
	opts     ImportOptions
	partial  bool // partial is set if the user accepts a source that has only a part of the data (-partial).

	kept atomic.Int64

	mu      sync.Mutex
	skipped map[string]*Skipped // skipped is indexed by the label in the report, such as "expired key".

	// Only the goroutine that reads the source changes the fields damaged and warnings.
	damaged  int64
	warnings []string
}

// Skipped counts entries of a kind that are not imported.
type Skipped struct {
	Count int64    `json:"count"`
	Names []string `json:"names,omitempty"` // Names lists the first few skipped entries.
}

// skippedNames is how many example keys an import's report lists for each kind of skipped entry.
const skippedNames = 5

// ImportResult is the result of an import.
type ImportResult struct {
	Written int64 `json:"written"`
	// Kept counts the keys that were not written because they existed already.
	Kept    int64               `json:"kept"`
	Skipped map[string]*Skipped `json:"skipped,omitempty"`
	Damaged int64               `json:"damaged"`
	Failed  int64               `json:"failed"` // Failed counts the keys that could not be written.
	Bytes   int64               `json:"bytes"`
	Seconds float64             `json:"seconds"`
	// Warnings say why the source may have been only a part of the data.
	Warnings []string `json:"warnings,omitempty"`
}

func (i *importJob) String() string { return fmt.Sprintf("%s, %d kept", &i.Tally, i.kept.Load()) }

// run checks that all tenants exist, calls the function read, and writes the entries that the function passes to Add.
func (i *importJob) run(
	ctx context.Context, tenants []string, read func(context.Context) error,
) (_ *ImportResult, err error) {
	if err := i.needTenants(ctx, tenants); err != nil {
		return nil, err
	}
	i.start(ctx, i.conn, i.opts.Concurrency, 1, i.write)
	defer i.stop(nil)
	hide := i.reporter.Show(i)
	err = read(i.ctx)
	i.finish()
	hide()
	result := &ImportResult{
		Written: i.Records.Load(), Kept: i.kept.Load(), Skipped: i.skipped, Damaged: i.damaged, Failed: i.Failed.Load(),
		Bytes: i.Bytes.Load(), Seconds: time.Since(i.Start).Seconds(), Warnings: i.warnings,
	}
	if err == nil && result.Failed+result.Damaged > 0 {
		err = fmt.Errorf("not everything was imported: %d damaged, %d not written", result.Damaged, result.Failed)
	}
	return result, cmp.Or(ctx.Err(), context.Cause(i.ctx), err)
}

// Add passes an entry to a worker.
func (i *importJob) Add(e Entry) error {
	if e.Expires != 0 && e.Expires <= time.Now().UnixMilli() {
		i.Skipped("expired key", e.Key, 1)
		return nil
	}
	return i.feed(e)
}

// Damaged counts and prints an entry that cannot be read.
func (i *importJob) Damaged(where string, err error) {
	i.damaged++
	i.reporter.Printf("damaged: %s: %s", where, human.OneLine(err.Error()))
}

// Incomplete fails the import of a source that has only a part of the data, or warns if the user gave -partial.
func (i *importJob) Incomplete(reason error) error {
	if !i.partial {
		return fmt.Errorf("%w (-partial imports it as it is)", reason)
	}
	i.Warn(reason.Error())
	return nil
}

// Warn prints a warning, once.
func (i *importJob) Warn(text string) {
	if !slices.Contains(i.warnings, text) {
		i.warnings = append(i.warnings, text)
		i.reporter.Printf("warning: %s", text)
	}
}

// Skipped counts entries that are not imported.
func (i *importJob) Skipped(kind, name string, n int64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.skipped == nil {
		i.skipped = map[string]*Skipped{}
	}
	s := i.skipped[kind]
	if s == nil {
		s = new(Skipped)
		i.skipped[kind] = s
	}
	s.Count += n
	if name != "" && len(s.Names) < skippedNames {
		s.Names = append(s.Names, strings.ToValidUTF8(name, "\uFFFD"))
	}
}

func (i *importJob) write(e *Entry) {
	request := e.request(i.opts.Consistency)
	request.Tenant = cmp.Or(e.Tenant, i.opts.Tenant)
	request.IfAbsent = !i.opts.Overwrite
	switch err := i.send(e, request); {
	case err == nil:
	case errors.Is(err, client.ErrConditionNotMet):
		i.kept.Add(1)
	case errors.Is(err, client.ErrInvalidRequest) &&
		strings.Contains(err.Error(), collection.ErrTooManyMembers.Error()):
		// The importer does not know this setting, so the coordinator's rejection decides.
		i.Skipped(kindName(e.Type)+" beyond redis.max_members", e.Key, 1)
	case i.ctx.Err() != nil: // A write that fails because the import was stopped is not reported as a failed key.
	default:
		n := i.countFailure(err)
		i.reporter.Printf("key %q: %s", e.Key, i.conn.Describe(err))
		if i.opts.MaxErrors > 0 && n >= i.opts.MaxErrors {
			i.stop(fmt.Errorf("stopped after %d failed writes", n))
		}
	}
}
