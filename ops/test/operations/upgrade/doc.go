// Package upgrade tests clusters whose real processes run different builds (make upgrade-test).
// The scenarios in virtual time are in the package above.
package upgrade
