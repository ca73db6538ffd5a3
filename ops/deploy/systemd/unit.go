// Package systemd holds the units for systemd, and gives the program the one that "coordinator init" writes.
package systemd

import _ "embed" // The unit is a file.

// CombinedUnit is the text of pairdb.service, in which ${STORAGE_NODE} stands for the id of the host's storage node.
//
//go:embed pairdb.service
var CombinedUnit string
