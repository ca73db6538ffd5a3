// Package bulk moves many keys at once. The package dumps and loads JSON lines, and imports from Redis and from
// the earlier PairDB, the implementation that this program replaces. An import never modifies the source.
package bulk
