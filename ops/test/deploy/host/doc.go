// Package host tests the image, the Compose file and the units for systemd. Neither Docker nor systemd runs.
// Instead, tests start the real program with the arguments, variables and files that those would give it.
package host
