//go:build race

package goclient

// largest is the size of the largest value. With the race detector, Pebble overwrites every block that
// it frees, byte by byte. Blocks of 10 MiB then make the requests of all tests on the same nodes time out.
const largest = 1 << 20
