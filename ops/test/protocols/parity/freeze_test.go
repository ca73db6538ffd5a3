package parity

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const frozen = "TENANT_FROZEN"

func (s *site) freeze(on bool) {
	_, err := s.Engine().Tenants.SetTenant(s.Context(), cluster.Tenant, coord.SettingsChange{Frozen: &on})
	must.Succeed(s.t, err)
}

func TestFrozenTenantStillReadsLeasesAndExpires(t *testing.T) {
	withQuota(t, func(r renter) {
		r.redis.expect("SET k v -> OK", "SET brief v EX 3 -> OK")
		r.freeze(true)

		const get = "redis.call('get',KEYS[1])"
		r.redis.expect("MGET k -> [v]", "EXISTS brief -> 0",
			"EVAL return("+get+") 1 k -> v",
			"EVAL redis.call('get',KEYS[2]);return("+get+") 2 k other -> v",
			"EVAL "+get+";redis.call('del',KEYS[1]) 1 k -> ERR "+frozen,
			"EVAL "+get+";redis.call('set','undeclared',1) 1 k -> ERR "+frozen,
			"EXPIRE k 100 -> ERR "+frozen, "FLUSHALL -> ERR "+frozen, "GET k -> v")
		r.want("a transaction that reads", r.transact("", &pb.Step{Kind: pb.Step_KIND_READ, Key: "k"}), "")
		_, err := r.acquire("lease", 0)
		r.want("a lease", err, "")

		r.freeze(false)
		r.redis.expect("DEL k -> 1")
	})
}
