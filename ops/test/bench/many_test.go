package main

import (
	"testing"
	"time"
)

func TestParseMany(t *testing.T) {
	o, err := parseMany([]string{"-nodes", "5,60", "-idle", "1m"})
	if err != nil || len(o.nodes) != 2 || o.nodes[1] != 60 || o.idle != time.Minute {
		t.Errorf("%+v, %v", o, err)
	}
	for _, bad := range []string{"-nodes=2", "-nodes=", "-tenants=0", "x"} {
		if _, err := parseMany([]string{bad}); err == nil {
			t.Errorf("%s is accepted", bad)
		}
	}
}
