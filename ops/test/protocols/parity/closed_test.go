package parity

import (
	"bufio"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const closed = "TENANT_CLOSED"

func (s *site) setClosed(on bool) {
	var change coord.SettingsChange
	change.Closed = &on
	_, err := s.Engine().Tenants.SetTenant(s.Context(), cluster.Tenant, change)
	must.Succeed(s.t, err)
}

// refusesWhileClosed checks that no request for keys or leases reaches a closed tenant.
func (t *trial) refusesWhileClosed(token string) {
	// The settings of a closed tenant can be read. A feed of all tenants goes on, and a response to HEAD has no reason.
	exempt := regexp.MustCompile(`(?i)^(get-?tenant|explain|watch-?tenants|head-)`)
	requests := t.requests(token, func(r request) bool {
		return (r.scope == ofKeys || r.scope == ofTenant) && !exempt.MatchString(r.name)
	})
	t.setClosed(true)
	t.rejects(requests, newValue, nil, closed)
}

func TestWatchOfTenantsPausesAtAClosedTenant(t *testing.T) {
	t.Parallel()
	withScale(t, coord.NoLimit, func(s *scale) {
		web := connectHTTP(s.site, "").(*httpClient)
		web.client.Timeout = 0
		body := fmt.Sprintf(`{"tenants":%q,"include_values":true}`, cluster.Tenant)
		response, err := web.open(http.MethodPost, "/v1/watch", body, "Content-Type", "application/json")
		must.Succeed(t, err)
		defer response.Body.Close()
		lines := bufio.NewScanner(response.Body)
		// next returns the next event that contains one of two texts.
		next := func(one, other string) string {
			for range 100 {
				if lines.Scan() && (strings.Contains(lines.Text(), one) || strings.Contains(lines.Text(), other)) {
					break
				}
			}
			return lines.Text()
		}
		next("resume_token", closed)

		s.setClosed(true)
		s.Put("restored", "v")
		if event := next("restored", closed); !strings.Contains(event, closed) {
			t.Fatalf("got %s, want %s", event, closed)
		}
		s.setClosed(false)
		if event := next("restored", "restored"); !strings.Contains(event, "restored") {
			t.Fatalf("got %s, want the key that was written meanwhile", event)
		}
	})
}
