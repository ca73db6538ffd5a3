package jwks

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/auth"
)

const issuer = "provider"

func key(id string) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32s", id)) }

type response struct {
	status int // A provider with status 0 is silent.
	body   string
}

func setOf(id string) *response {
	x := base64.RawURLEncoding.EncodeToString(key(id).Public().(ed25519.PublicKey))
	return &response{200, fmt.Sprintf(`{"keys":[{"kty":"?"},{"kty":"OKP","crv":"Ed25519","kid":%q,"x":%q}]}`, id, x)}
}

// world is a provider, and a verifier that follows it.
type world struct {
	*testing.T
	response          atomic.Pointer[response]
	fetches, warnings atomic.Int64
	uses              atomic.Int64
	fetcher           *Fetcher
	dir               string
	verifier          *auth.Verifier
	stop              context.CancelFunc
}

func (w *world) RoundTrip(request *http.Request) (*http.Response, error) {
	w.fetches.Add(1)
	r := w.response.Load()
	var responds <-chan time.Time
	if r.status != 0 {
		responds = time.After(100 * time.Millisecond)
	}
	select {
	case <-request.Context().Done():
		return nil, request.Context().Err()
	case <-responds:
		return &http.Response{StatusCode: r.status, Body: io.NopCloser(strings.NewReader(r.body))}, nil
	}
}

func run(t *testing.T, first *response, test func(*world)) {
	virtualtime.Test(t, func(t *testing.T) {
		w := &world{T: t, dir: t.TempDir(), stop: func() {}}
		w.response.Store(first)
		w.restart("https://provider")
		test(w)
	})
}

func (w *world) restart(url string) {
	w.stop()
	var f *Fetcher
	v, err := auth.New(auth.Options{Issuer: issuer, Refresh: func() { f.Refresh() }})
	if err != nil {
		w.Fatal(err)
	}
	warn := func(string, ...any) { w.warnings.Add(1) }
	use := func(set []byte) error {
		w.uses.Add(1)
		return v.UsePublished(issuer, set)
	}
	f = New(Options{URL: url, Transport: w, Dir: w.dir, Use: use, Warn: warn})
	ctx, stop := context.WithCancel(w.Context())
	w.verifier = v
	w.fetcher = f
	w.stop = stop
	go f.Run(ctx)
}

func (w *world) expect(id string, want error) {
	w.Helper()
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{"iss": issuer, "exp": 1 << 32})
	token.Header["kid"] = id
	text, err := token.SignedString(key(id))
	if err == nil {
		_, err = w.verifier.Verify(text)
	}
	if !errors.Is(err, want) {
		w.Errorf("a token of key %s: got %v, want %v", id, err, want)
	}
}

func TestRequestsAtARotationShareOneFetch(t *testing.T) {
	run(t, setOf("old"), func(w *world) {
		w.expect("old", nil)
		w.response.Store(setOf("new"))
		w.fetches.Store(0)
		var all sync.WaitGroup
		for range 50 {
			all.Go(func() { w.expect("new", nil) })
		}
		all.Wait()
		if n := w.fetches.Load(); n != 1 {
			w.Errorf("%d fetches, want 1", n)
		}
	})
}

func TestWithdrawnKeyEndsWithoutADemand(t *testing.T) {
	run(t, setOf("old"), func(w *world) {
		w.expect("old", nil)
		w.response.Store(setOf("new"))
		time.Sleep(refreshInterval + time.Second)
		w.expect("old", auth.ErrSignature)
	})
}

func TestOutageAtTheStartAndAFloodOfUnknownKeys(t *testing.T) {
	run(t, &response{status: 503}, func(w *world) {
		for end := time.Now().Add(10 * fetchInterval); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			w.expect(fmt.Sprint(time.Now().UnixNano()), auth.ErrNoKeySet)
		}
		if n := w.fetches.Load(); n > 1+fetchBurst+10 {
			w.Errorf("%d fetches", n)
		}
		w.response.Store(setOf("key"))
		time.Sleep(fetchInterval)
		w.expect("key", nil)
	})
}

func TestBrokenResponseKeepsTheLastSet(t *testing.T) {
	for name, broken := range map[string]*response{
		"silence":  {},
		"redirect": {302, setOf("new").body},
		"web page": {200, "<html>"},
		"nothing":  {200, ""},
		"no keys":  {200, `{"keys":[]}`},
		"secret":   {200, `{"keys":[{"kty":"oct","alg":"HS256","kid":"a","k":"MDEyMzQ1Njc4OWFiY2RlZg"}]}`},
		"huge":     {200, setOf("new").body + strings.Repeat(" ", maxSetBytes)},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setOf("old"), func(w *world) {
				w.expect("old", nil)
				w.response.Store(broken)
				began := time.Now()
				w.expect("new", auth.ErrSignature)
				waited := time.Since(began)
				time.Sleep(3 * refreshInterval)
				if n := w.warnings.Load(); n != 1 || waited > maxWait {
					w.Errorf("%d warnings, and a wait of %v", n, waited)
				}
				w.expect("old", nil)
				w.restart("https://provider")
				w.expect("old", nil)
				w.restart("https://another")
				w.expect("old", auth.ErrNoKeySet)
			})
		})
	}
}

func TestOnlyTheFirstSetCanBeMissing(t *testing.T) {
	run(t, &response{status: 503}, func(w *world) {
		time.Sleep(time.Second)
		if err := w.fetcher.Missing(); err == nil || !strings.Contains(err.Error(), "503") {
			w.Errorf("before the first set: %v", err)
		}

		w.response.Store(setOf("key"))
		time.Sleep(retryInterval)
		if err := w.fetcher.Missing(); err != nil {
			w.Errorf("after the provider's return: %v", err)
		}

		w.response.Store(&response{status: 503})
		w.restart("https://provider")
		time.Sleep(time.Second)
		if err := w.fetcher.Missing(); err != nil {
			w.Errorf("with a kept set: %v", err)
		}
	})
}

func TestAnotherOrderIsNoNewSet(t *testing.T) {
	run(t, setOf("key"), func(w *world) {
		w.expect("key", nil)
		shuffled := strings.NewReplacer(`{"kty":"?"},`, "", "]", `,{"kty":"?"}]`).Replace(setOf("key").body)
		w.response.Store(&response{200, shuffled})
		time.Sleep(2 * refreshInterval)
		if n := w.uses.Load(); n != 1 {
			w.Errorf("%d sets were used, want 1", n)
		}
	})
}
