"""Appends b to the value of the key in its argument. See whole_test.go."""

import sys

import dht

dht.Table().update(sys.argv[1:], lambda read: {key: old.text + "b" for key, old in read.items() if old})
