package certs

import (
	"crypto/x509"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// site is an authority and the directory of its hosts.
type site struct {
	*testing.T
	root, authority, hosts string
}

func newSite(t *testing.T) site {
	root := t.TempDir()
	return site{t, root, filepath.Join(root, "authority"), filepath.Join(root, "hosts")}
}

func (s site) try(names, role string, ttl time.Duration) (Issued, error) {
	a, err := OpenAuthority(s.authority, s.hosts)
	if err != nil {
		return Issued{}, err
	}
	return a.Issue(s.hosts, strings.Split(names, ","), role, ttl)
}

func (s site) issue(names, role string) Files {
	s.Helper()
	c := must.Value(s.try(names, role, Year))(s.T)
	base := filepath.Join(c.Dir, c.Role)
	return Files{Cert: base + ".pem", Key: base + "-key.pem", CA: filepath.Join(c.Dir, "ca.pem")}
}

// files returns the mode and the text of each file.
func (s site) files() map[string]string {
	all := map[string]string{}
	err := fs.WalkDir(os.DirFS(s.root), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && path != "." {
			all[path] = must.Value(d.Info())(s.T).Mode().String()
			if !d.IsDir() {
				all[path] += string(must.Value(os.ReadFile(filepath.Join(s.root, path)))(s.T))
			}
		}
		return err
	})
	return must.Value(all, err)(s.T)
}

func leaf(t *testing.T, f Files) *x509.Certificate {
	pair, _, err := readPair(f.Cert, f.Key)
	return must.Value(pair, err)(t).Leaf
}

func TestHostsGetNoKeyOfTheAuthority(t *testing.T) {
	s := newSite(t)
	s.issue("a", HostRole)
	s.issue("app", ClientRole)
	const dir, secret, public = "drwx------", "-rw-------", "-rw-r--r--"
	want := map[string]string{
		"authority": dir, "authority/ca.pem": public, "authority/ca-key.pem": secret, "authority/token.pem": public,
		"authority/token-key.pem": secret,
		"hosts":                   dir, "hosts/a": dir, "hosts/a/ca.pem": public, "hosts/a/token.pem": public,
		"hosts/a/host.pem":     public,
		"hosts/a/host-key.pem": secret,
		"hosts/app":            dir, "hosts/app/ca.pem": public, "hosts/app/client.pem": public,
		"hosts/app/client-key.pem": secret,
	}
	got := s.files()
	for path, text := range got {
		if strings.Contains(text, "PRIVATE") != strings.HasSuffix(path, "-key.pem") {
			t.Errorf("%s contains %s", path, text)
		}
		got[path] = text[:len(dir)]
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}

func TestOnlyHostsReachStorageNodes(t *testing.T) {
	s := newSite(t)
	first := s.issue("a", HostRole)
	coordinator := echo(t, must.Value(NewServer(first))(t))
	first.Names = []string{CoordinatorName}
	node := echo(t, must.Value(NewServer(first))(t))
	s.issue("app", ClientRole)
	application := s.issue(CoordinatorName, ClientRole)
	for name, c := range map[string]struct {
		files Files
		may   bool
	}{
		"the same host":                    {first, true},
		"a host that was added":            {s.issue("b", HostRole), true},
		"a storage node":                   {s.issue("c", StorageRole), false},
		"an application named coordinator": {application, false},
		"an application after its renewal": {s.issue("app", ""), false},
	} {
		client := must.Value(NewClient(c.files))(t)
		if _, err := connect(t, client, node); (err == nil) != c.may {
			t.Errorf("%s at a storage node: %v", name, err)
		}
		if _, err := connect(t, client, coordinator); err != nil {
			t.Errorf("%s at a coordinator: %v", name, err)
		}
	}
	_, err := connect(t, must.Value(NewClient(first))(t), echo(t, must.Value(NewServer(application))(t)))
	if err == nil {
		t.Error("an application can pose as a server")
	}
}

func TestRenewalReplacesOneFile(t *testing.T) {
	s := newSite(t)
	a := s.issue("a,10.0.0.1,a.example.net", HostRole)
	s.issue("b", HostRole)
	server := must.Value(NewServer(a))(t)
	before := s.files()
	if c := must.Value(s.try("a,alias", "", 2*Year))(t); !c.Renewed {
		t.Errorf("%+v", c)
	}
	for path, text := range s.files() {
		if (text != before[path]) != (path == "hosts/a/host.pem") {
			t.Errorf("%s was %q, and is %q", path, before[path], text)
		}
	}
	for _, name := range []string{"a", "10.0.0.1", "a.example.net", "alias", "localhost"} {
		if err := leaf(t, a).VerifyHostname(name); err != nil {
			t.Error(err)
		}
	}
	if err := server.Reload(); err != nil || !server.Expiries(time.Now())[0].Expires.After(time.Now().Add(Year)) {
		t.Errorf("after the reload: %v, %v", server.Expiries(time.Now()), err)
	}
}

func TestMistakesChangeNothing(t *testing.T) {
	s := newSite(t)
	other := newSite(t)
	s.issue("app", ClientRole)
	s.issue("node", StorageRole)
	other.issue("b", HostRole)
	trial := filepath.Join(s.root, "trial")
	must.Value(WriteDev(trial, nil))(t)
	before := s.files()
	for _, c := range []struct{ authority, hosts, names, role, want string }{
		{s.authority + "-typo", s.hosts, "b", "", "ca-key.pem is missing"},
		{trial, s.hosts + "-new", "b", "", "ca-key.pem is missing"},
		{other.authority, s.hosts, "app", "", "another role or authority"},
		{s.authority, s.hosts, "app", HostRole, "another role or authority"},
		{s.authority, s.hosts, "node,Coordinator", "", "access to all storage nodes"},
		{s.authority, s.hosts, "", "", "neither a DNS name"},
		{s.authority, s.hosts, "../authority", "", "neither a DNS name"},
		{s.authority, s.hosts, "b,10.0.0.2:7001", "", "neither a DNS name"},
	} {
		_, err := site{t, s.root, c.authority, c.hosts}.try(c.names, c.role, Year)
		if err == nil || !strings.Contains(err.Error(), c.want) || !maps.Equal(s.files(), before) {
			t.Errorf("%+v: %v, with the files %v", c, err, slices.Sorted(maps.Keys(s.files())))
		}
	}
	if _, err := WriteDev(s.authority, nil); err == nil || !strings.Contains(err.Error(), "use -authority") {
		t.Errorf("a trial in the authority's directory: %v", err)
	}
}

func TestConcurrentCallsShareOneAuthority(t *testing.T) {
	s := newSite(t)
	authorities := make([]*Authority, 8)
	var wg sync.WaitGroup
	for i := range authorities {
		wg.Go(func() { authorities[i], _ = OpenAuthority(s.authority, s.hosts) })
	}
	wg.Wait()
	kept := must.Value(OpenAuthority(s.authority, s.hosts))(t)
	for _, a := range authorities {
		if a != nil && (!a.key.Equal(kept.key) || !a.cert.Equal(kept.cert)) {
			t.Error("an authority was replaced")
		}
	}
}

// The authority's key outlives the authority's certificate, so hosts can get the new files one after another.
func TestAuthorityExpires(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.issue("a", HostRole)
		time.Sleep(10*Year - time.Hour)
		old := leaf(t, s.issue("a", ""))
		if time.Until(old.NotAfter) > time.Hour {
			t.Errorf("the certificate outlives the authority: %v", old.NotAfter)
		}
		time.Sleep(2 * time.Hour)
		if _, err := s.try("a", "", Year); err == nil || !strings.Contains(err.Error(), "delete only this file") {
			t.Errorf("an expired authority: %v", err)
		}
		must.Value(0, os.Remove(filepath.Join(s.authority, "ca.pem")))(t)
		renewed := s.issue("a", "")
		roots, _, err := readPool(renewed.CA)
		must.Value(leaf(t, renewed).Verify(x509.VerifyOptions{Roots: must.Value(roots, err)(t)}))(t)
	})
}

func TestOnlyAHostHasBothRoles(t *testing.T) {
	out := t.TempDir()
	a, err := OpenAuthority(t.TempDir(), out)
	if err != nil {
		t.Fatal(err)
	}
	for _, role := range []string{HostRole, StorageRole, ClientRole} {
		issued, err := a.Issue(out, []string{role, "10.0.0.1"}, role, Year)
		if err != nil {
			t.Fatal(err)
		}
		files := Files{Cert: filepath.Join(issued.Dir, role+".pem"), Key: filepath.Join(issued.Dir, role+"-key.pem")}
		for _, host := range []string{"10.0.0.1", "10.0.0.2"} {
			files.NodeHost = host
			if _, err := NewServer(files); (err == nil) != (role == HostRole && host == "10.0.0.1") {
				t.Errorf("%s at %s: %v", role, host, err)
			}
		}
	}
}
