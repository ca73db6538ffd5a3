// Package hostile attacks the real program with harmless input: too many connections, requests that
// never end, and responses that nobody reads. It consists of tests only.
package hostile
