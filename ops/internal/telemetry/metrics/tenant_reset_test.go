package metrics

import (
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
)

func TestLateRequestDoesNotReviveADeletedTenant(t *testing.T) {
	s := New("", "")
	s.TenantRequest("shop", true, codes.OK, 0)
	s.ResetTenant("shop", false)
	s.TenantRequest("shop", true, codes.OK, 0)
	if got := s.Tenants(); len(got) > 0 {
		t.Errorf("after the deletion, the metrics have %v", got)
	}

	s.ResetTenant("shop", true)
	s.TenantRequest("shop", false, codes.OK, 0)
	if got, want := s.Tenants(), []TenantTotals{{ID: "shop", Reads: 1}}; !slices.Equal(got, want) {
		t.Errorf("the new tenant has %v, want %v", got, want)
	}
}
