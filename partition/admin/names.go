package admin

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"pipelinedht/partition/excerpt"
)

// MaxName is the longest name of a node, in bytes.
const MaxName = 64

// CheckName returns nil if name is valid for a node. Names appear in join lists and in lists with one name per line,
// so a name must not contain any of their separators.
func CheckName(name string) error {
	switch {
	case name == "":
		return errors.New("a node needs a name, unique in its cluster")
	case len(name) > MaxName:
		return fmt.Errorf("name %q has %d bytes: at most %d are allowed", excerpt.Of(name), len(name), MaxName)
	case !utf8.ValidString(name):
		return fmt.Errorf("name %q is not UTF-8", name)
	}

	for _, r := range name {
		if r == ':' || r == ',' || unicode.IsSpace(r) || unicode.IsControl(r) {
			return fmt.Errorf("name %q has a %q: a name must not contain a colon, comma, space or control character", name, r)
		}
	}
	return nil
}

// CheckAddress returns nil if address is host:port. It does not resolve the host.
func CheckAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		var detail *net.AddrError
		if errors.As(err, &detail) && detail.Err == "too many colons in address" {
			return fmt.Errorf("address %q has too many colons: give host:port, an IPv6 host in brackets as in [::1]:9876", excerpt.Of(address))
		}
		return fmt.Errorf("address %q is not host:port", excerpt.Of(address))
	}

	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return fmt.Errorf("address %q has the port %q: give a number from 1 to 65535", excerpt.Of(address), excerpt.Of(port))
	}
	if host == "" {
		return fmt.Errorf("address %q has no host: give host:port", excerpt.Of(address))
	}

	if strings.Contains(host, ":") {
		if _, err := netip.ParseAddr(host); err != nil {
			return fmt.Errorf("address %q has no valid IPv6 host in its brackets", excerpt.Of(address))
		}
		return nil
	}

	for _, r := range host {
		if !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '.' && r != '-' && r != '_' {
			return fmt.Errorf("address %q has a %q in its host: give host:port, not a URL", excerpt.Of(address), r)
		}
	}
	return nil
}
