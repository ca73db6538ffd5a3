//go:build ci || soak

package formats

import "testing"

func TestClusterWithPostgres(t *testing.T) { testCluster(t, withPostgres) }

func TestClusterWithPostgresAndRedis(t *testing.T) { testCluster(t, withRedis) }
