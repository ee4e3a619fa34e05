// Package ui has the console, which is the page that a node shows at /ui. The page has no data. It asks the
// node for data, as any other client does.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// The page is one answer, so no part of it can be missing or from another release. index.html names the other
// files as if they were separate, and build puts their content in place of the names.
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
// Values have the same origin as the page, and may come from anywhere. So the browser runs only scripts whose
// hash is in Policy, and only text can be added to the page.
var Page, Policy = build()

// named matches the names of other files in index.html.
var named = regexp.MustCompile(`<script src="(\w+\.js)"></script>|<link rel="stylesheet" href="(\w+\.css)">`)

func build() (page, policy string) {
	read := func(name string) string {
		text, err := files.ReadFile(name)
		if err != nil {
			panic(err) // index.html names a file that is not here
		}
		return string(text)
	}
	var scripts, styles strings.Builder
	page = named.ReplaceAllStringFunc(read("index.html"), func(tag string) string {
		names := named.FindStringSubmatch(tag)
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
