package metrics

import (
	"maps"
	"slices"

	"github.com/pairdb/coordinator/rpc/auth"
)

// Certificates adds the expiry and lifetime of a process's certificates, by file. The prefix is "coordinator" or
// "storage". Each scrape runs the callback, which must be quick.
func (p *Page) Certificates(prefix string, read func() map[string]auth.Term) {
	p.terms(prefix+"_certificate", "the certificate in a file that expires next", func() map[string]auth.Term {
		terms := map[string]auth.Term{}
		for file, term := range read() {
			terms[label("file", file)] = term
		}
		return terms
	})
}

// PresentedTokens adds the expiry and lifetime of the tokens that clients use. Each scrape runs the quick callback.
func (p *Page) PresentedTokens(read func() []auth.Expiry) {
	p.terms("coordinator_token", "the long-lived token of a client that expires next", func() map[string]auth.Term {
		terms := map[string]auth.Term{}
		for _, e := range read() {
			terms[label("role", e.Role)+","+label("subject", e.Subject)+","+label("tenant", e.Tenants)] = e.Term
		}
		return terms
	})
}

// JoinToken adds the expiry and lifetime of a storage node's token. Each scrape runs the callback, and skips a failure.
func (p *Page) JoinToken(read func() (auth.Term, error)) {
	p.terms("storage_token", "the token with which the node joins at its next start", func() map[string]auth.Term {
		term, err := read()
		if err != nil {
			return nil
		}
		return map[string]auth.Term{"": term}
	})
}

// terms adds an expiry gauge and a lifetime gauge. The lifetime lets an alert wait until an automatic renewal
// is overdue. The callback returns a map whose keys are formatted labels.
func (p *Page) terms(prefix, of string, read func() map[string]auth.Term) {
	gauge := func(name, help string, value func(auth.Term) float64) {
		p.add(family{name, "gauge", help, func(w *writer) {
			terms := read()
			for _, labels := range slices.Sorted(maps.Keys(terms)) {
				w.sample(name, labels, value(terms[labels]))
			}
		}})
	}
	gauge(prefix+"_expiry_time_seconds", "End of "+of+", in Unix seconds.", func(t auth.Term) float64 {
		return float64(t.Expires.Unix())
	})
	gauge(prefix+"_lifetime_seconds", "Whole lifetime of "+of+".", func(t auth.Term) float64 {
		return t.Lifetime.Seconds()
	})
}
