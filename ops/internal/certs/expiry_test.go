package certs

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestFileExpiresWithItsNextCertificate(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	year := func(n int) time.Time { return time.Date(n, 1, 1, 0, 0, 0, 0, time.UTC) }
	var text []byte
	for _, last := range []int{2040, 2020, 2030} {
		cert := &x509.Certificate{NotBefore: year(2010), NotAfter: year(last)}
		der := must.Value(x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key))(t)
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	file := filepath.Join(t.TempDir(), "all.pem")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		files     Files
		now, want int
	}{
		{Files{Cert: file}, 2025, 2020},
		{Files{CA: file}, 2015, 2020},
		{Files{CA: file, Cert: file + ".missing"}, 2025, 2030},
		{Files{CA: file}, 2045, 2040},
	} {
		got := test.files.Expiries(year(test.now))
		if len(got) != 1 || got[0].File != file || !got[0].Expires.Equal(year(test.want)) ||
			got[0].Lifetime != year(test.want).Sub(year(2010)) {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

// A renewal that the process cannot use must not end the warning.
func TestExpiryIsThatOfTheCertificateInUse(t *testing.T) {
	d := makeDev(t)
	c := must.Value(NewServer(Files{Cert: d.ServerCert, Key: d.ServerKey, CA: d.CA}))(t)
	before := c.Expiries(time.Now())
	if err := os.WriteFile(d.ServerCert, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if c.Reload() == nil {
		t.Fatal("an empty file is accepted")
	}
	after := c.Expiries(time.Now())
	if len(after) != 2 || after[0] != before[0] || after[0].File != d.ServerCert || after[1].File != d.CA {
		t.Errorf("got %+v, then %+v", before, after)
	}
}
