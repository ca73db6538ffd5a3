package parity

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/tier"
)

func TestOrganizationIsDeletedWholeBesideItsReaders(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const invitations = 2000
	const deleteKey = "{'kind': 'KIND_DELETE', 'key': '%s'}"
	var byNames []string
	for i := range invitations {
		byNames = append(byNames, fmt.Sprintf(deleteKey, fmt.Sprintf("org/invitation/%05d", i)))
	}
	ends := "'then': [{'kind': 'KIND_READ', 'key': 'org'}, {'kind': 'KIND_READ', 'key': 'org/invitation/00000'}," +
		"{'kind': 'KIND_READ', 'key': 'org/invitation/01999'}]"

	for _, steps := range []string{strings.Join(byNames, ","), "{CLEAR {'prefix': 'org/invitation/'}}"} {
		withRanges(t, false, func(s *rangeSite) {
			s.Put("org", "acme")
			s.seed("org/invitation/", invitations, false)

			// Each reader goes on until it has seen the deletion.
			var readers sync.WaitGroup
			var reads atomic.Int64
			for range 4 {
				readers.Go(func() {
					for exists := true; exists && !t.Failed(); time.Sleep(time.Millisecond) {
						response, r := s.send(ends, "")
						reads.Add(1)
						if r.reason != "" {
							t.Errorf("a reader has failed: %+v", r)
							return
						}
						exists = response.Results[0].Version != ""
						for _, invitation := range response.Results[1:] {
							if (invitation.Version != "") != exists {
								t.Errorf("a reader has seen a part of the organization: %v", response)
							}
						}
					}
				})
			}
			s.Until("the readers are at work", func() bool { return reads.Load() > 8 })

			_, r := s.send("'then': ["+steps+", "+fmt.Sprintf(deleteKey, "org")+"]", "once")
			if r.reason != "" {
				t.Errorf("the deletion has failed: %+v", r)
			}
			readers.Wait()
			s.expect("'compare': [{'range': {'prefix': 'org'}, 'absent': true}]", "", "true")
		})
	}
}
