package config

import (
	"slices"
	"strings"
	"testing"
)

const (
	ownNodes = minimal + `
storage_node "ip" { address = "10.0.0.1:7000" }
storage_node "name" { address = "b.example.net:7001" }
storage_node "local" { address = "localhost:7002" }
storage_node ".." { address = "localhost:7003" }
`
	ownTLS = "storage {\n tls {\n ca_file = \"a\"\n cert_file = \"c\"\n key_file = \"k\"\n }\n}\n"
)

func TestStorageNodeFlagChoosesABlock(t *testing.T) {
	for id, listen := range map[string]string{"ip": "10.0.0.1:7000", "name": ":7001", "local": "localhost:7002"} {
		c := mustParse(t, Source{Flags: Flags{StorageNode: id}}, "zone = \"z\"\n"+ownNodes+ownTLS)
		if n := c.OwnNode; n.ID != id || n.Listen != listen || n.Zone != "z" || c.NodeID != id {
			t.Errorf("%s: coordinator %s has %+v", id, c.NodeID, n)
		}
		if tls := c.OwnNode.TLS; tls.Cert != "c" || tls.CA != "a" || !slices.Equal(tls.Names, []string{"coordinator"}) {
			t.Errorf("%s serves with %+v", id, tls)
		}
	}
	for configured, want := range map[string]string{"auto": "ip", "first": "first"} {
		c := mustParse(t, Source{Flags: Flags{StorageNode: "ip"}}, `node_id = "`+configured+"\"\n"+ownNodes+ownTLS)
		if c.NodeID != want {
			t.Errorf("with node_id %q, the coordinator is %q, want %q", configured, c.NodeID, want)
		}
	}
	const lookalike = `storage_node "coordinator-2" { address = "localhost:7004" }`
	if c := mustParse(t, Source{Flags: Flags{StorageNode: "coordinator-2"}}, ownNodes+lookalike); c.NodeID != "auto" {
		t.Errorf("the coordinator insists on the id %q, which others may take", c.NodeID)
	}
	if c := mustParse(t, Source{}, ownNodes); c.OwnNode != nil {
		t.Errorf("without the flag: %+v", c.OwnNode)
	}
}

func TestStorageNodeFlagIsChecked(t *testing.T) {
	for _, c := range []struct {
		flags      Flags
		text, want string
	}{
		{
			Flags{StorageNode: "typo"}, "",
			`no block storage_node "typo". The file has blocks for: [ip, name, local, ..]`,
		},
		{Flags{StorageNode: ".."}, "", "name of a directory"},
		{Flags{StorageNode: "local"}, "storage { embedded = 3 }", "embedded = 0"},
		{Flags{StorageNode: "ip"}, "", "10.0.0.1:7000 requires client certificates"},
		{
			Flags{StorageNode: "name"}, strings.Replace(ownTLS, `ca_file = "a"`, "", 1),
			"b.example.net:7001 requires client certificates",
		},
		{Flags{StorageNode: "local"}, "storage {\n tls {\n ca_file = \"a\"\n }\n}", "Missing certificate"},
		{Flags{Memory: 1 << 30}, "", "flag -memory: Missing -storage-node"},
	} {
		if got := mustFail(t, Source{Flags: c.flags}, ownNodes+c.text).Error(); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s, want %s", c.flags, got, c.want)
		}
	}
}
