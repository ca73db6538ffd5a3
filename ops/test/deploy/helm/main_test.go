// Package helm tests the Helm chart: what it renders, and what a real control plane of
// Kubernetes makes of it. A stand-in for the kubelet runs the real program with the
// arguments, variables, volumes and probes of each pod.
package helm

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

const chart = "../../../deploy/helm"

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// need skips the test unless a program is installed.
func need(t *testing.T, program, condaPackage string) {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("CI needs %s: %v", program, err)
		}
		t.Skipf("NOT CHECKED: %s is not on PATH (conda-forge: %s)", program, condaPackage)
	}
}

// helm runs the helm program, and returns its standard output.
func helm(t *testing.T, stdin string, args ...string) (string, error) {
	t.Helper()
	need(t, "helm", "kubernetes-helm")
	var errs strings.Builder
	cmd := exec.CommandContext(t.Context(), "helm", args...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("helm %s: %w\n%s%s", args[0], err, out, &errs)
	}
	return string(out), nil
}
