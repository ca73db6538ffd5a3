// Package bulk moves many keys at once. It dumps and loads JSON lines, and imports
// from Redis and from the earlier PairDB. An import never modifies its source.
package bulk
