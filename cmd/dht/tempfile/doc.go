// Package tempfile creates temporary files that even a killed command does not leave behind.
package tempfile
