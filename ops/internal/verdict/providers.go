package verdict

import "fmt"

// MissingKeySet is an identity provider whose first key set has not arrived.
type MissingKeySet struct {
	Issuer string
	Err    error
}

// judgeProviders reports the identity providers whose tokens this coordinator cannot verify.
func (j *judgement) judgeProviders() {
	for _, m := range j.Files.MissingKeySets {
		j.add(Failing, fmt.Sprintf("This coordinator has no keys of the identity provider %q.", m.Issuer),
			"That provider's tokens get a temporary error here. Other tokens work.", CheckProvider, m.Err)
	}
}
