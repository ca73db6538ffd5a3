package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"filippo.io/age"
)

// ageMagic is the first bytes of every file that the tool age has encrypted.
const ageMagic = "age-encryption.org/"

var errNoIdentity = errors.New("it is encrypted; name the file with its secret key with -identity")

// publicKeys splits lists of keys at commas, and returns each key once, in order.
func publicKeys(lists []string) (keys []string) {
	for _, list := range lists {
		for key := range strings.SplitSeq(list, ",") {
			keys = append(keys, strings.TrimSpace(key))
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// encrypt returns a writer that encrypts for the given public keys, or passes data through if keys is empty.
// Close writes the final chunk. Errors never quote a key, because the user may have passed a secret key by mistake.
func encrypt(w io.Writer, keys []string) (io.WriteCloser, error) {
	if len(keys) == 0 {
		return unencrypted{w}, nil
	}
	var recipients []age.Recipient
	for _, key := range keys {
		parsed, err := age.ParseRecipients(strings.NewReader(key))
		if err != nil || len(parsed) != 1 {
			return nil, errors.New("want a public key that begins with age1, as age-keygen -y prints it")
		}
		recipients = append(recipients, parsed...)
	}
	return age.Encrypt(w, recipients...)
}

type unencrypted struct{ io.Writer }

func (unencrypted) Close() error { return nil }

// readIdentities reads the secret age keys in a file. An empty path yields no keys.
func readIdentities(path string) ([]age.Identity, error) {
	if path == "" {
		return nil, nil
	}
	if strings.Contains(path, "AGE-SECRET-KEY-") {
		return nil, errors.New("-identity wants the name of a file, and not the key, which other users could see")
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("-identity: %w", err)
	}
	defer f.Close()
	identities, err := age.ParseIdentities(f)
	if err != nil { // The parser's error is dropped, because the text may quote a secret.
		return nil, fmt.Errorf("-identity: %s is not a file of secret keys, as age-keygen writes it", path)
	}
	return identities, nil
}

// plaintext reads a decrypted backup.
type plaintext struct {
	io.Reader
	size int64 // size is the stored size in bytes, or 0 if unknown.
}

// decrypt decrypts an encrypted backup, and passes an unencrypted backup through.
func decrypt(source io.Reader, identities []age.Identity) (*plaintext, error) {
	buffered := bufio.NewReader(source)
	p := &plaintext{buffered, sizeOf(source)}
	begun, err := buffered.Peek(len(ageMagic))
	switch {
	case err != nil && err != io.EOF:
		return nil, err
	case string(begun) != ageMagic:
		return p, nil
	case len(identities) == 0:
		return nil, errNoIdentity
	}
	if p.Reader, err = age.Decrypt(buffered, identities...); errors.As(err, new(*age.NoIdentityMatchError)) {
		return nil, fmt.Errorf("it is encrypted for another key than that of -identity: %w", err)
	}
	return p, err
}
