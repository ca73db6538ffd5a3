//go:build ci || soak

package main

import (
	"math"
	"os"
	"strings"
	"testing"
)

func TestMany(t *testing.T) {
	o, err := parseMany([]string{"-tenants", "3", "-keys", "300", "-length", "100ms", "-idle", "100ms"})
	if err != nil {
		t.Fatal(err)
	}
	o.dir = t.TempDir()
	o.binaries[0].path = os.Getenv("PAIRDB_TEST_PROGRAM")
	if o.binaries[0].path == "" {
		o.binaries[0].path, err = compile(t.Context(), o.dir)
	} else {
		_, err = os.Stat(o.binaries[0].path) // "go test" then discards its cached result when the program changes.
	}
	if err != nil {
		t.Fatal(err)
	}

	figures, err := o.measure(t.Context(), 4)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range figures {
		if math.IsNaN(f.value) || f.value < 0 {
			t.Errorf("%s: %v", f.name, f.value)
		}
		if f.name == "add a node: examined keys" && f.value < 100 {
			t.Errorf("the new node got a part of %v keys", f.value)
		}
	}
	var table strings.Builder
	err = printFigures(&table, []int{4, 8}, [][]figure{figures, figures})
	if err != nil || !strings.Contains(table.String(), "1.00") {
		t.Errorf("%v\n%s", err, &table)
	}
}
