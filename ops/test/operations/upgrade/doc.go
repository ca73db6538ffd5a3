// Package upgrade tests clusters whose processes run different builds. The scenarios run the real
// engine in virtual time, where a build is only the range of cluster versions that it claims.
// TestUpgrade runs two real programs (make upgrade-test).
package upgrade
