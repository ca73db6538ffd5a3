//go:build soak

package clients

import "testing"

func TestLargeApplications(t *testing.T) { testApplications(t, "soak", inSoak) }
