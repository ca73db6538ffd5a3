// Package remedies causes each problem that the command "status" reports, follows the printed advice, and expects a
// healthy cluster with all keys.
package remedies
