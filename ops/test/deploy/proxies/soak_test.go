//go:build soak

package proxies

import (
	"testing"
	"time"
)

// Before the restart, streams outlast every time limit of the proxies.
func TestProxiesForThreeMinutes(t *testing.T) { behindEachProxy(t, 3*time.Minute) }
