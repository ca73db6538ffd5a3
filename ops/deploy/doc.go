// Package deploy contains everything to run PairDB in production: the container image, a Compose file, a
// Helm chart, systemd units, alerts and a dashboard. The tests compare the files with the program.
package deploy
