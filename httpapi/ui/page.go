// Package ui has the web console, which a node serves at /ui. The page contains no data. It requests it from the
// node, like any other client.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// The page is a single response, so no part of it can be missing or from another release. index.html refers to the
// scripts and styles as separate files, and build inlines them.
package ui

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"regexp"
	"strings"
)

//go:embed index.html *.css *.js
var files embed.FS

// Page is the whole page. Policy is its Content-Security-Policy.
//
// Stored values have the same origin as the page, and may come from anywhere. So, against XSS, the browser runs only
// scripts whose hash is in Policy, and only text can be added to the page.
var Page, Policy = build()

// fileReference matches the tags in index.html that refer to other files.
var fileReference = regexp.MustCompile(`<script src="(\w+\.js)"></script>|<link rel="stylesheet" href="(\w+\.css)">`)

func build() (page, policy string) {
	read := func(name string) string {
		text, err := files.ReadFile(name)
		if err != nil {
			panic(err) // index.html names a file that is not here
		}
		return string(text)
	}

	var scripts, styles strings.Builder
	page = fileReference.ReplaceAllStringFunc(read("index.html"), func(tag string) string {
		names := fileReference.FindStringSubmatch(tag)
		text := read(names[1] + names[2])
		hash := sha256.Sum256([]byte(text))
		source := " 'sha256-" + base64.StdEncoding.EncodeToString(hash[:]) + "'"

		if names[1] == "" {
			styles.WriteString(source)
			return "<style>" + text + "</style>"
		}
		scripts.WriteString(source)
		return "<script>" + text + "</script>"
	})

	return page, "default-src 'none'; script-src" + scripts.String() + "; style-src" + styles.String() +
		"; connect-src 'self'; img-src blob: data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'" +
		"; require-trusted-types-for 'script'; trusted-types 'none'"
}
