package coord

import (
	"errors"
	"reflect"
	"testing"
	"time"
)

func TestTopologyEncoding(t *testing.T) {
	want := Topology{
		Version: 3, Epoch: 2,
		Nodes: []StorageNode{
			{ID: "a", Host: "h", Port: 1, VirtualNodes: 8, Status: NodeActive},
			{ID: "b", VirtualNodes: 1, Status: NodeDraining, CleanupEpoch: 1},
		},
		Gone: []string{"c"},
		Migrations: []Migration{{
			ID: "1", Kind: MigrationRemove, Status: MigrationPending, Node: "b", Force: true, AcceptLoss: true,
			CreatedAt: time.Unix(7, 0).UTC(),
		}},
	}
	encoded, err := want.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := DecodeTopology(encoded); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v, want %+v", got, err, want)
	}
	for _, bad := range []string{"", "{", `{"format":2}`, `[]`, `{"format":1,"epoch":-1}`} {
		if _, err := DecodeTopology([]byte(bad)); !errors.Is(err, ErrCorrupt) {
			t.Errorf("decode %q: %v", bad, err)
		}
	}
	_, err = DecodeTopology([]byte(`{"format":100,"nodes":{},"epoch":99000000000}`))
	if !errors.Is(err, ErrClusterVersion) {
		t.Errorf("a document of a later release: %v", err)
	}
}

func FuzzDecodeTopology(f *testing.F) {
	f.Add([]byte(`{"format":1,"version":3,"epoch":2,"nodes":[{"id":"a","virtual_nodes":1}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		decoded, err := DecodeTopology(b)
		if err != nil {
			return
		}
		again, err := decoded.Encode()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := DecodeTopology(again); err != nil {
			t.Fatalf("%s does not decode again: %v", again, err)
		}
	})
}
