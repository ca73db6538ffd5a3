package client

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// renewPause is the least time between two calls of the token function while the client has a usable token.
	renewPause = time.Second
	// fetchPause is the least time between two calls of the token function while operations wait for a token.
	fetchPause = 100 * time.Millisecond
	// acceptedAfter is how long a request must have waited at a coordinator to show that its token was valid at first.
	acceptedAfter = time.Second
)

// issued is a result of the token function.
type issued struct {
	text string
	// expires and renewAt are zero if unknown. They are on the wall clock, which goes on while the machine sleeps.
	expires, renewAt time.Time
	refused          atomic.Bool
}

func newIssued(text string, now time.Time) *issued {
	t := &issued{text: text}
	// A token that arrives expired is used until it is refused, because this machine's clock may be ahead.
	if expires := expiryOf(text); expires.After(now) {
		t.expires = expires
		t.renewAt = expires.Add(-expires.Sub(now) / 2)
	}
	return t
}

func (t *issued) usable(now time.Time) bool {
	return t != nil && !t.refused.Load() && (t.expires.IsZero() || now.Before(t.expires))
}

func (t *issued) due(now time.Time) bool { return !t.renewAt.IsZero() && !now.Before(t.renewAt) }

// expiryOf returns the claim exp of a JSON Web Token, without verifying it. Any other text yields a time in the past.
func expiryOf(token string) time.Time {
	_, rest, _ := strings.Cut(token, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	payload, err := base64.RawURLEncoding.DecodeString(encoded)
	var claims struct{ Exp float64 }
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return time.Time{}
	}
	return time.Unix(int64(claims.Exp), 0)
}

// renewer keeps the token of Options.TokenFunc, and sends it as gRPC credentials. A nil *renewer stands for a client
// without that function. The methods are safe for concurrent use.
//
// Invariant: an operation waits for the function, or sees its error, only if the client has no usable token.
type renewer struct {
	ctx      context.Context // ctx ends when the client is closed.
	function func(context.Context) (string, error)
	timeout  time.Duration
	current  atomic.Pointer[issued]

	mu      sync.Mutex
	running *fetch
	ended   time.Time // ended is when the last fetch ended.
}

// fetch is one call of the token function, which all waiting operations share.
type fetch struct {
	done  chan struct{} // done is closed when token or err is set.
	token *issued
	err   error
}

// await returns the token for the next attempt of a call, and starts the token's renewal if that is due.
func (r *renewer) await(ctx context.Context, call *call) (*issued, *Error) {
	if r == nil {
		return nil, nil
	}
	if t := r.current.Load(); t.usable(call.began) && !t.due(call.began) {
		return t, nil
	}
	t, f := r.renew()
	if t != nil {
		return t, nil
	}

	ctx, cancel := context.WithDeadline(ctx, call.due)
	defer cancel()
	select {
	case <-f.done:
	case <-ctx.Done():
		late := timedOut(call.mutates(), false, ctx.Err())
		late.Message += ": the token function has not returned"
		return nil, late
	}

	switch {
	case r.ctx.Err() != nil:
		return nil, closed(call.mutates(), false)
	case f.err != nil:
		failed := lost(call.mutates(), false, "the token function has failed: "+f.err.Error())
		failed.cause = f.err
		failed.RetryDelay = fetchPause
		return nil, failed
	}
	call.began = time.Now() // The wait for the token must not make a coordinator look slow.
	return f.token, nil
}

// keepFresh renews the token in time until ctx ends. A watch or a wait makes no attempts that would do so.
func (r *renewer) keepFresh(ctx context.Context) {
	if r == nil {
		return
	}
	go func() {
		for pause := renewPause; backoff.Sleep(ctx, pause); {
			pause = renewPause
			if t, _ := r.renew(); t != nil {
				pause = max(time.Until(t.renewAt), renewPause)
			}
		}
	}()
}

// renew starts a fetch if one is needed. It returns a usable token, or else the fetch to wait for.
func (r *renewer) renew() (*issued, *fetch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	t := r.current.Load()
	usable := t.usable(now)
	needed := !usable || (t.due(now) && now.Sub(r.ended) >= renewPause)
	if needed && r.running == nil {
		r.running = &fetch{done: make(chan struct{})}
		go r.run(r.running, r.ended.Add(fetchPause))
	}
	if usable {
		return t, nil
	}
	return nil, r.running
}

// run calls the token function for f.
func (r *renewer) run(f *fetch, notBefore time.Time) {
	backoff.Sleep(r.ctx, max(time.Until(notBefore), 0))
	ctx, cancel := context.WithTimeout(r.ctx, r.timeout)
	defer cancel()
	// A function that ignores its context must not block all later renewals.
	stop := context.AfterFunc(ctx, func() { r.finish(f, "", fmt.Errorf("no result within %v", r.timeout)) })
	if ctx.Err() != nil {
		return
	}

	text, err := r.function(ctx)
	text = strings.TrimSpace(text)
	unprintable := strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' })
	if err == nil && (text == "" || unprintable) {
		err = errors.New("the token is empty, or contains spaces or special characters")
	}
	if stop() {
		r.finish(f, text, err)
	}
}

func (r *renewer) finish(f *fetch, text string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = nil
	r.ended = time.Now()
	f.err = err
	if err == nil {
		f.token = newIssued(text, r.ended)
		r.current.Store(f.token)
	}
	close(f.done)
}

// newest returns the function's last token, or "".
func (r *renewer) newest() string {
	if r == nil || r.current.Load() == nil {
		return ""
	}
	return r.current.Load().text
}

// GetRequestMetadata returns the newest token. It need not wait, because each attempt begins with await.
func (r *renewer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + r.newest()}, nil
}

// RequireTransportSecurity returns false because Dial has already checked whether the token may be sent without TLS.
func (r *renewer) RequireTransportSecurity() bool { return false }

// renewsToken reports whether the client's token can change.
func (o *Options) renewsToken() bool { return o.TokenFunc != nil || o.TokenFile != "" }

// noteRefusal records that a coordinator may have refused the token of an attempt. It reports whether that has
// happened, and another token may succeed. The token is nil without a token function.
func (c *Client) noteRefusal(call *call, token *issued, e *Error) bool {
	if e.Code != codes.Unauthenticated || !c.opts.renewsToken() {
		return false
	}
	if token != nil {
		token.refused.Store(true)
	}

	// A second refusal concerns a new token, and is final. But one wait for a lease can outlive many tokens.
	first := !call.refused
	call.refused = true
	return first || call.waitedForLease()
}

// waitedForLease reports whether a coordinator has let the last attempt wait, and so had accepted its token.
func (c *call) waitedForLease() bool {
	lease, _ := c.unary.(*leaseCall)
	return lease != nil && lease.wait > 0 && time.Since(c.began) >= acceptedAfter
}
