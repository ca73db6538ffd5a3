package cli

import (
	"cmp"
	"errors"
	"os"

	"github.com/urfave/cli/v3"
)

func stringFlag(dst *string, name, usage string) cli.Flag {
	return &cli.StringFlag{Name: name, Destination: dst, Usage: usage}
}

func boolFlag(dst *bool, name, usage string) cli.Flag {
	return &cli.BoolFlag{Name: name, Destination: dst, Usage: usage}
}

// envFlag is a stringFlag whose default comes from an environment variable.
func envFlag(dst *string, name, variable, usage string) cli.Flag {
	return &cli.StringFlag{Name: name, Destination: dst, Sources: fromEnv(variable), Usage: usage}
}

// local keeps subcommands from inheriting string flags and boolean flags.
func local(flags ...cli.Flag) []cli.Flag {
	for _, f := range flags {
		switch f := f.(type) {
		case *cli.StringFlag:
			f.Local = true
		case *cli.BoolFlag:
			f.Local = true
		}
	}
	return flags
}

// between returns a flag's validator, which fails with the message for a value outside the bounds.
func between[N cmp.Ordered](least, most N, message string) func(N) error {
	return func(n N) error {
		if n < least || n > most {
			return errors.New(message)
		}
		return nil
	}
}

// variable is an environment variable that supplies the default of a flag. An empty variable sets nothing,
// and rejectEmptyFlags reports the variable.
type variable string

func (v variable) Lookup() (string, bool) { s := os.Getenv(string(v)); return s, s != "" }
func (v variable) String() string         { return "$" + string(v) }
func (v variable) GoString() string       { return v.String() }
func (v variable) IsFromEnv() bool        { return true }
func (v variable) Key() string            { return string(v) }

func fromEnv(name string) cli.ValueSourceChain { return cli.NewValueSourceChain(variable(name)) }
