// Package data has the commands that move many keys between a cluster and a file: backup, restore, export and import.
package data
