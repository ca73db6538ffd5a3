// Package postgrestest runs Postgres servers for tests from the binaries on the
// machine. A server listens on a free port of 127.0.0.1, has its data in a temporary
// directory, and does not sync. If the binaries are missing, a test that needs a server
// is skipped with a message that says what to install, or fails if the environment has CI=true.
//
// For one server that all tests of a package share, write
//
//	func TestMain(m *testing.M) { os.Exit(postgrestest.Main(m)) }
//
// and call Shared. A test that stops or kills a server calls Start to get a private server.
// A server ends with the test's process, even if the process is killed.
package postgrestest
