//go:build !race

package virtualtime

func limitProcessors() (restore func()) { return func() {} }
