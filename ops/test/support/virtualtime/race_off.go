//go:build !race

package virtualtime

// RaceDetector is set if the race detector is on.
const RaceDetector = false

func limitProcessors() (restore func()) { return func() {} }
