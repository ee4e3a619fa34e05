// Package serve is dht serve. It turns flags into the configuration of a node, and sets up its process: the log,
// signals and systemd.
package serve
