package coord

import "fmt"

// Level is a consistency level: how many replicas must respond before an
// operation does.
type Level uint8

// One requires a single replica, Quorum a majority of the replication factor,
// and All every replica. The zero Level means the coordinator's default.
const (
	LevelDefault Level = iota
	One
	Quorum
	All
)

// ParseLevel parses one, quorum or all. The empty name is LevelDefault.
func ParseLevel(name string) (Level, error) {
	switch name {
	case "":
		return LevelDefault, nil
	case "one":
		return One, nil
	case "quorum":
		return Quorum, nil
	case "all":
		return All, nil
	}
	return LevelDefault, fmt.Errorf("%w: consistency %q is unknown, want one, quorum or all", ErrInvalidRequest, name)
}

func (l Level) String() string {
	return [...]string{"default", "one", "quorum", "all"}[l]
}

// Majority returns the smallest number of n replicas that always includes a
// member of every other majority.
func Majority(n int) int { return n/2 + 1 }
