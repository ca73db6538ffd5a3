// Package http serves the HTTP API: JSON for applications of PairDB's earlier gateway, and
// plain values for everything else that speaks HTTP. The package only translates requests and responses,
// and leaves the rest to package entry, as the other protocols do.
//
// The library huma derives the routes and the OpenAPI document from the same Go types, so the two cannot disagree.
package http
