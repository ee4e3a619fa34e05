package node

import (
	"cmp"
	"net"
	"strconv"
	"strings"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/httpapi/auth"
	"pipelinedht/partition/kv"
)

// comparedSettings returns this node's values of the settings that should be equal on all nodes.
func (n *Node) comparedSettings() status.Settings {
	host, _, _ := net.SplitHostPort(n.port.address)
	s := n.security.ComparedSettings(host)

	s[status.SettingClusterLabel] = n.cfg.ClusterLabel
	s[status.SettingMaxValue] = strconv.Itoa(n.cfg.Limits.ValueBytes)
	s[status.SettingAllowOrigin] = fingerprintList(n.cfg.AllowOrigins, auth.CanonicalOrigin)
	s[status.SettingBrowserHost] = fingerprintList(n.cfg.BrowserHosts, strings.ToLower)
	s[status.SettingAccessLog] = string(cmp.Or(n.cfg.AccessLog, kv.LogOff))
	s[status.SettingRetireOnLeave] = strconv.FormatBool(!n.cfg.ServeAfterLeave) // a scratch node's default is no mistake
	return s
}

// fingerprintList identifies the entries of a list flag, whatever their order and spelling.
func fingerprintList(entries []string, canonical func(string) string) string {
	var set []string
	for _, entry := range entries {
		set = append(set, canonical(entry))
	}
	return auth.Fingerprint(set)
}
