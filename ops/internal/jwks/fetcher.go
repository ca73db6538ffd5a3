// Package jwks follows the JSON Web Key Set that an identity provider publishes (RFC 7517).
//
// The invariant: only a usable set replaces the last one, in memory and on disk. So neither an outage of the provider
// nor a restart during that outage rejects a token that was valid before.
//
// The command "go test ./ops/internal/jwks" tests this package.
package jwks

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/internal/certs"
)

const (
	// refreshInterval bounds how long a key stays in use after the provider has withdrawn it.
	refreshInterval = 30 * time.Second
	// retryInterval takes its place until the first set has arrived.
	retryInterval = 5 * time.Second
	// Anybody can send a token with an unknown key, so fetches are limited to a burst, and then one per fetchInterval.
	fetchInterval = 2 * time.Second
	fetchBurst    = 3
	fetchTimeout  = 5 * time.Second
	// maxWait is how long after the start of a fetch requests still wait for it.
	maxWait     = 2 * time.Second
	warnEvery   = 20 // One of so many failures in a row is logged.
	maxSetBytes = 1 << 20
)

// Options configure a Fetcher.
type Options struct {
	URL       string
	Transport http.RoundTripper
	Dir       string // Dir keeps the last good set across restarts, unless it is empty.
	// Use receives each new set, and fails if the set is unusable.
	Use func(set []byte) error
	// Warn logs a message with pairs of names and values.
	Warn func(message string, pairs ...any)
}

// Fetcher fetches a key set periodically, and on demand. It is safe for concurrent use.
type Fetcher struct {
	opts     Options
	file     string
	keys     []string // keys are the sorted keys of the last good fetch. Only Run uses them.
	limiter  *rate.Limiter
	wake     chan struct{}
	failures atomic.Int64
	missing  atomic.Pointer[error] // missing says why no set is in use, and is nil once one is.

	mu      sync.Mutex
	pending context.Context // pending ends when requests stop waiting for the demanded fetch, and is nil without one.
	finish  context.CancelFunc
}

// New passes the set that an earlier process has kept to o.Use. It does not contact the provider.
func New(o Options) *Fetcher {
	f := &Fetcher{opts: o, wake: make(chan struct{}, 1)}
	f.limiter = rate.NewLimiter(rate.Every(fetchInterval), fetchBurst)
	f.missing.Store(new(errors.New("the first fetch has not ended")))
	if o.Dir == "" {
		return f
	}
	// The name depends on the URL, so that the keys of a former provider are never used.
	f.file = filepath.Join(o.Dir, fmt.Sprintf("jwks-%.8x.json", sha256.Sum256([]byte(o.URL))))
	set, err := os.ReadFile(f.file)
	if err == nil {
		err = o.Use(set)
	}
	if err == nil {
		f.missing.Store(nil)
	} else if !errors.Is(err, os.ErrNotExist) {
		o.Warn("the kept key set of jwks_url is ignored", "file", f.file, "error", err)
	}
	return f
}

// Refresh waits briefly for a fetch, which all callers share. Beyond the rate limit it returns at once.
func (f *Fetcher) Refresh() {
	f.mu.Lock()
	if f.pending == nil && f.limiter.Allow() {
		f.pending, f.finish = context.WithTimeout(context.Background(), maxWait)
		f.wake <- struct{}{} // The channel is empty while nothing is pending.
	}
	pending := f.pending
	f.mu.Unlock()
	if pending != nil {
		<-pending.Done()
	}
}

// Failures returns how many fetches have failed since the last good one.
func (f *Fetcher) Failures() int64 { return f.failures.Load() }

// Missing returns why there has been no usable set so far, neither fetched nor kept. Afterwards it returns nil.
func (f *Fetcher) Missing() error {
	if why := f.missing.Load(); why != nil {
		return *why
	}
	return nil
}

// Run fetches the set until ctx ends. Call it once.
func (f *Fetcher) Run(ctx context.Context) {
	for {
		if err := f.update(ctx); err == nil {
			f.failures.Store(0)
			f.missing.Store(nil)
		} else if ctx.Err() == nil {
			f.recordFailure(err)
		}

		f.mu.Lock()
		if f.pending != nil && len(f.wake) == 0 { // Otherwise the demand is younger than this fetch.
			f.finish()
			f.pending = nil
		}
		f.mu.Unlock()

		pause := refreshInterval
		if f.Missing() != nil {
			pause = retryInterval
		}
		if !backoff.Wait(ctx, pause, f.wake) {
			return
		}
	}
}

func (f *Fetcher) recordFailure(err error) {
	consequence := "the last one stays in use"
	if f.Missing() != nil {
		f.missing.Store(&err)
		consequence = "its tokens get a temporary error"
	}
	failures := f.failures.Add(1)
	if failures%warnEvery == 1 {
		f.opts.Warn("jwks_url has no usable key set; "+consequence, "error", err)
	}
}

func (f *Fetcher) update(ctx context.Context) error {
	set, err := f.fetch(ctx)
	if err != nil {
		return err
	}
	keys := sortedKeys(set)
	if len(keys) > 0 && slices.Equal(keys, f.keys) {
		// Some providers shuffle their keys. Each new set would empty the cache of tokens, and write the disk.
		return nil
	}

	if err := f.opts.Use(set); err != nil {
		return err
	}
	f.keys = keys
	if f.file == "" {
		return nil
	}
	if err := certs.SavePublic(f.file, set); err != nil {
		f.opts.Warn("the key set of jwks_url is not kept for a restart", "error", err)
	}
	return nil
}

// sortedKeys returns the JSON text of each key in a set, or nil if the set is malformed.
func sortedKeys(set []byte) (keys []string) {
	var decoded struct{ Keys []json.RawMessage }
	if err := json.Unmarshal(set, &decoded); err != nil {
		return nil
	}
	for _, key := range decoded.Keys {
		keys = append(keys, string(key))
	}
	slices.Sort(keys)
	return keys
}

// fetch follows no redirect, which could lead to an address without TLS.
func (f *Fetcher) fetch(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, f.opts.URL, nil)
	if err != nil {
		return nil, err
	}
	request.Close = true // A connection that has gone silent would fail the next fetch.
	response, err := f.opts.Transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the response has status %d, want 200", response.StatusCode)
	}
	return io.ReadAll(http.MaxBytesReader(nil, response.Body, maxSetBytes))
}
