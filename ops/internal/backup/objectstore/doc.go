// Package objectstore keeps named objects in a directory, or in a bucket of S3. It does not know what they contain.
//
// The invariant: an object appears as a whole or not at all, and a listing is complete or an error.
package objectstore
