package backup

import (
	"io"
	"strings"
	"testing"

	"filippo.io/age"
)

func TestErrorsDoNotQuoteSecretKeys(t *testing.T) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	secret := identity.String()
	for _, argument := range []string{secret, "# as age-keygen writes it\n" + secret} {
		_, asIdentity := readIdentities(argument)
		_, asRecipient := encrypt(io.Discard, []string{argument})
		for _, err := range []error{asIdentity, asRecipient} {
			if err == nil || strings.Contains(err.Error(), secret) {
				t.Errorf("got %v", err)
			}
		}
	}
}
