//go:build ci || soak

package frozen

import "testing"

func TestClusterWithPostgres(t *testing.T) { testCluster(t, withPostgres) }

func TestClusterWithPostgresAndRedis(t *testing.T) { testCluster(t, withRedis) }
