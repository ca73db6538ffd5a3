//go:build ci || soak

// Package faults disturbs real processes under load, and checks what their clients saw.
package faults

import (
	"os"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
